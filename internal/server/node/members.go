package node

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"muster/internal/hostname"
)

const (
	defaultPort = 4222
	// routePortOffset is added to a node's client port to get its port for other nodes.
	routePortOffset = 2000
	clusterSize     = 3
)

// Address is where clients reach a node.
type Address struct {
	Host string
	Port int
}

// ParseAddress parses HOST or HOST:PORT.
func ParseAddress(s string) (Address, error) {
	a := Address{strings.Trim(strings.TrimSpace(s), "[]"), defaultPort}
	if host, port, err := net.SplitHostPort(strings.TrimSpace(s)); err == nil {
		a.Host = host
		if a.Port, err = strconv.Atoi(port); err != nil || a.Port < 1 || a.Port+routePortOffset > 65535 {
			return a, fmt.Errorf("the port of %q must be 1 to %d", s, 65535-routePortOffset)
		}
	}
	a.Host = strings.TrimSuffix(strings.ToLower(a.Host), ".")
	if ip, err := netip.ParseAddr(a.Host); err == nil && !ip.IsUnspecified() && ip.Zone() == "" {
		a.Host = ip.String()
	} else if !hostname.Valid(a.Host) || strings.HasSuffix(a.Host, ".") {
		return a, fmt.Errorf("%q is not a host name or IP address at which clients can reach a node", s)
	}
	return a, nil
}

func (a Address) String() string { return net.JoinHostPort(a.Host, strconv.Itoa(a.Port)) }

// name returns the node's NATS server name, by which JetStream and `muster status` identify it.
func (a Address) name() string {
	if a.Port == defaultPort {
		return a.Host
	}
	return a.String()
}

func (a Address) route() Address { return Address{a.Host, a.Port + routePortOffset} }

// Members lists a cluster's nodes.
type Members struct {
	All  []Address // sorted, so that every node has the same indexes
	Self int       // index of this node
}

// ParseMembers parses the flags --host and --peers.
func ParseMembers(host string, peers []string) (m Members, err error) {
	self, err := ParseAddress(host)
	if err != nil {
		return m, fmt.Errorf("--host: %w", err)
	}
	if len(peers) == 0 {
		return Members{All: []Address{self}}, nil
	}
	for _, peer := range peers {
		a, err := ParseAddress(peer)
		if err != nil {
			return m, fmt.Errorf("--peers: %w", err)
		}
		m.All = append(m.All, a)
	}
	slices.SortFunc(m.All, func(a, b Address) int { return strings.Compare(a.String(), b.String()) })
	if m.All = slices.Compact(m.All); len(m.All) != clusterSize || len(peers) != clusterSize {
		return m, errors.New("--peers must list three different nodes, including this one; omit it for a single node")
	}
	if m.Self = slices.Index(m.All, self); m.Self < 0 {
		return m, fmt.Errorf("--host %s is not among --peers; write it the same way in both", self)
	}
	return m, nil
}

func (m Members) self() Address { return m.All[m.Self] }

func (m Members) addresses() (all []string) {
	for _, a := range m.All {
		all = append(all, a.String())
	}
	return all
}
