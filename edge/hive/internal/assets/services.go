package assets

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"time"

	"muster/internal/agentconfig"
	"muster/wire"
)

// This file keeps the addresses of the services that an agent's variables name. Each address is the target
// of a symbolic link in the cache, which is replaced atomically and needs no block of a full disk.

const (
	knownPrefix = "service-" // with a service's name: the address for the next start
	heldPrefix  = "held-"    // the address that the agent got at its latest start

	lookupTimeout = 2 * time.Second
)

// Lookup returns a service's backends. The answer of a service that does not exist is empty.
type Lookup func(ctx context.Context, service string) (wire.Answer, error)

// Lookup asks the resolve function.
func (s *Source) Lookup(ctx context.Context, service string) (answer wire.Answer, err error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	err = s.ask(ctx, wire.Subject(wire.Resolve, "lookup", service), nil, &answer)
	if err != nil && wire.AsError(err).Code == wire.ServiceNotFound {
		return wire.Answer{Status: wire.StatusFresh, Complete: true}, nil
	}
	return answer, explainNoReply(wire.Resolve, err)
}

// Resolve updates the address for the next start of each service of spec. An outage or an empty answer
// leaves the last known one, so Resolve fails only for a service that has never had an address.
//
// held describes each service for which the answer was conclusive: why the address that the agent got at
// its latest start is gone, or "" if it is not.
func (c Cache) Resolve(ctx context.Context, spec agentconfig.Spec, lookup Lookup) (held map[string]string, err error) {
	held = map[string]string{}
	for _, service := range spec.Services() {
		answer, cause := lookup(ctx, service)
		current := c.address(service, heldPrefix)
		next := chooseAddress(answer.Backends, current, c.address(service, knownPrefix))
		if next != "" {
			cause = c.setAddress(knownPrefix+service, next)
		}
		switch {
		case current == "", next == current, spec.Schedule != "":
			held[service] = ""
		case answer.Status != wire.StatusFresh || !answer.Complete:
		case next == "":
			held[service] = fmt.Sprintf("it holds the address %s of the service %s, which has no backend now", current, service)
		default:
			held[service] = fmt.Sprintf("it holds the address %s of the service %s, which is gone; a restart gives it %s", current, service, next)
		}
		if c.address(service, knownPrefix) == "" && err == nil {
			err = fmt.Errorf("no address of the service %s is known yet: %w", service, cmp.Or(withoutPath(cause), errors.New("it has no backend")))
		}
	}
	return held, err
}

// chooseAddress returns the first of preferred that is still listed, or else the address of the first
// backend with the lowest priority. It returns "" if no backend has a valid address.
func chooseAddress(backends []wire.Backend, preferred ...string) string {
	backends = slices.DeleteFunc(slices.Clone(backends), func(b wire.Backend) bool {
		host, port, err := net.SplitHostPort(b.Address)
		return err != nil || host == "" || port == ""
	})
	for _, address := range preferred {
		if slices.ContainsFunc(backends, func(b wire.Backend) bool { return b.Address == address }) {
			return address
		}
	}
	if len(backends) == 0 {
		return ""
	}
	return slices.MinFunc(backends, func(a, b wire.Backend) int { return cmp.Compare(a.Priority, b.Priority) }).Address
}

// HoldAddresses records that the agent is about to start with the last known addresses.
func (c Cache) HoldAddresses(spec agentconfig.Spec) {
	for _, service := range spec.Services() {
		if address := c.address(service, knownPrefix); address == "" || c.setAddress(heldPrefix+service, address) != nil {
			_ = os.Remove(c.path(heldPrefix + service)) // Env then uses the last known address
		}
	}
}

// address returns the service's address under the first of prefixes that has one, or "".
func (c Cache) address(service string, prefixes ...string) string {
	for _, prefix := range prefixes {
		if address, err := os.Readlink(c.path(prefix + service)); err == nil {
			return address
		}
	}
	return ""
}

func (c Cache) setAddress(name, address string) error {
	if c.address(name, "") == address {
		return nil
	}
	temporary := c.path(rand.Text() + partialSuffix) // a start and the hive's polling may overlap
	return cmp.Or(os.Symlink(address, temporary), os.Rename(temporary, c.path(name)))
}

// addressNames returns the names in a cache that hold the addresses of spec.
func addressNames(spec agentconfig.Spec) (names []string) {
	for _, service := range spec.Services() {
		names = append(names, knownPrefix+service, heldPrefix+service)
	}
	return names
}
