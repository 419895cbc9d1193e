package lease

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/internal/testing/property"
	"muster/wire"
)

// fakeRegistry models resolve. held maps each service to the holder of the backend's name: one of
// our addresses, or rival.
type fakeRegistry struct {
	held     map[string]string
	tookOver bool // a repeated takeover is a no-op, because it has the same request id
}

const rival = "rival"

func (n *fakeRegistry) do(r request) error {
	holder := n.held[r.Service]
	switch {
	case r.verb == takeOver && n.tookOver:
	case r.verb == takeOver:
		n.held[r.Service], n.tookOver = r.Address, true
	case holder == rival, holder == "" && r.verb != claim:
		return wire.Errorf(wire.LeaseExpired, "no").With("taken", holder == rival)
	case r.verb == claim:
		n.held[r.Service] = r.Address
	case r.verb == end:
		delete(n.held, r.Service)
	}
	return nil
}

// After any sequence of desired states, lost messages, expiries and takeovers, the stored leases
// converge on exactly the desired one.
func TestState_ConvergesOnTheDesiredLease(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		s, n, now := state{renewInterval: time.Second, mayTakeOver: rapid.Bool().Draw(t, "program")}, fakeRegistry{held: map[string]string{}}, time.Unix(0, 0)
		backends, granted := []Backend{{}, {"web", "a:1"}, {"web", "b:1"}, {"api", "a:1"}}, !s.mayTakeOver
		if s.mayTakeOver {
			backends = backends[:2]
		}
		ask := func(way func(request) error) func(*rapid.T) {
			return func(t *rapid.T) {
				r, ok := s.next()
				if !ok {
					return
				}
				if r.verb == takeOver && granted {
					t.Fatal("took the name over after its first registration")
				}
				err := way(r)
				granted = granted || err == nil && r.verb != end
				if s = s.withResult(r, err, now); s.due.After(now.Add(s.renewInterval)) {
					t.Fatalf("waits for %v", s.due.Sub(now))
				}
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"want":         func(t *rapid.T) { s = s.withDesired(rapid.SampledFrom(backends).Draw(t, "backend")) },
			"answered":     ask(n.do),
			"unsent":       ask(func(request) error { return errUnsent }),
			"request lost": ask(func(request) error { return wire.ErrSilent }),
			"reply lost":   ask(func(r request) error { _ = n.do(r); return wire.ErrSilent }),
			"expired":      func(*rapid.T) { clear(n.held) },
			"taken":        func(*rapid.T) { n.held["web"] = rival },
		})
		for range 4 {
			ask(n.do)(t)
		}
		for service, holder := range n.held {
			if holder != rival && s.desired != (Backend{service, holder}) {
				t.Fatalf("%s of %s remains; want %v", holder, service, s.desired)
			}
		}
		if holder := n.held[s.desired.Service]; s.desired != (Backend{}) && (holder == "" || Taken(s.problem) != (holder == rival) || !s.due.After(now)) {
			t.Fatalf("held by %q: %+v", holder, s)
		}
	})
}
