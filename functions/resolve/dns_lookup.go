package resolve

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"muster/functions/resolve/machine"
	"muster/functions/resolve/zone"
	"muster/wire"
)

// This file connects the built-in DNS server (package zone) to this replica's in-memory copies of
// the buckets. A service exists if it has a record or leases. DNS ignores letter case but service
// names do not, so one DNS name can match several services.

// A DNS query for a service that is not in memory causes a read from the JetStream leader. DNS
// clients are not authenticated, so the duration and concurrency of these reads are limited.
const (
	uncachedTimeout  = time.Second
	maxUncachedReads = 256
)

// caseIndex finds the services whose names contain upper-case letters by their lower-case name.
type caseIndex struct {
	updateMu      sync.Mutex   // serializes updates from the record watch and the lease watch
	mixedCase     sync.Map     // lower-case name to sorted []string of service names
	uncachedReads atomic.Int32 // reads from the JetStream leader in flight
}

func (c *caseIndex) get(lower string) []string {
	stored, _ := c.mixedCase.Load(lower)
	names, _ := stored.([]string)
	return names
}

// updateCaseIndex adds a service to the index or removes it, depending on whether it exists.
func (f *function) updateCaseIndex(service string) {
	lower := strings.ToLower(service)
	if lower == service {
		return
	}
	f.caseIndex.updateMu.Lock()
	defer f.caseIndex.updateMu.Unlock()
	names := slices.DeleteFunc(slices.Clone(f.caseIndex.get(lower)), func(name string) bool { return name == service })
	// recordView omits the leases, so it is cheaper than currentView and is tried first.
	if f.recordView(service).exists() || f.currentView(service).exists() {
		names = append(names, service)
	}
	if slices.Sort(names); len(names) == 0 {
		f.caseIndex.mixedCase.Delete(lower)
		return
	}
	f.caseIndex.mixedCase.Store(lower, names)
}

// lookupIgnoringCase implements [zone.Source]. It returns the lookup result of every service whose
// name in lower case is lower, or nil if there is no such service. If it cannot determine that, it
// returns one result with an error.
func (f *function) lookupIgnoringCase(lower string, now time.Time) (all []zone.Found) {
	// A service's absence from stale data proves nothing. Check the staleness before reading the
	// data. Otherwise a reload could finish in between, and outdated data would pass as current.
	stale := f.staleness("", now)
	for _, service := range append([]string{lower}, f.caseIndex.get(lower)...) {
		if s, staleness := f.observe(service, now); s.exists() {
			a, err := machine.Evaluate(s.snapshot(), staleness, now)
			all = append(all, zone.Found{Service: service, Answer: a, Err: err})
		}
	}
	if len(all) > 0 {
		return all
	}
	if stale.Why != nil {
		return []zone.Found{{Service: lower, Err: wire.Errorf(wire.Unavailable, "cannot determine whether the service exists: %v", stale.Why)}}
	}
	found := f.lookupAtLeader(lower, now)
	if found.Err != nil && wire.AsError(found.Err).Code == wire.ServiceNotFound {
		return nil
	}
	return []zone.Found{found}
}

// lookupAtLeader looks up a service that is not in memory by reading its record from the JetStream
// leader. It blocks for at most uncachedTimeout.
func (f *function) lookupAtLeader(service string, now time.Time) zone.Found {
	defer f.caseIndex.uncachedReads.Add(-1)
	if f.caseIndex.uncachedReads.Add(1) > maxUncachedReads {
		return zone.Found{Service: service, Err: wire.Errorf(wire.Busy, "too many concurrent queries for unknown services")}
	}
	ctx, cancel := context.WithTimeout(context.Background(), uncachedTimeout)
	defer cancel()
	result := make(chan zone.Found, 1)
	// The maximum age -1 accepts an answer of any age.
	f.lookupUncached(ctx, view{service: service}, machine.Staleness{}, now, -1, func(reply any, err error) {
		found := zone.Found{Service: service, Err: err}
		if err == nil {
			found.Answer = reply.(*cachedAnswer).Answer
		}
		result <- found
	})
	select {
	case found := <-result:
		return found
	case <-ctx.Done():
		return zone.Found{Service: service, Err: wire.Errorf(wire.Unavailable, "cannot determine whether the service exists: NATS did not reply in time")}
	}
}
