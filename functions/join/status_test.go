package join

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"muster/functions/join/machine"
	"muster/runtime/spec"
	"muster/wire"
)

// A reply outranks an announcement, which may be old. An announcement substitutes only for the
// reply of a sled that is too slow to reply, and only while it is recent.
func TestStatus_PrefersRepliesToAnnouncements(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		intact := wire.Identity{RackID: new("r"), CommittedEpoch: new(uint64(2)), Started: true}
		r := &machine.Record{RackID: "r", State: machine.Completed, LastCommitted: new(uint64(2)), Epoch: 2}
		r.Peers = sledsOf("reinstalled", "repaired", "slow", "frozen", "healthy1", "healthy2", "healthy3")
		r.Known = r.Peers
		f := &function{Deps: Deps{Now: time.Now}, requestSlots: make(chan struct{}, len(r.Peers))}
		slow := intact
		slow.Baseboard = sledOf("slow")
		f.announced.Store(&announced{bySled: map[wire.Baseboard]announcement{
			sledOf("reinstalled"): {intact, time.Now()},
			sledOf("repaired"):    {wire.Identity{}, time.Now()},
			sledOf("slow"):        {slow, time.Now()},
			sledOf("frozen"):      {intact, time.Now().Add(-announcementTTL)},
		}})
		f.Ask = func(ctx context.Context, to wire.Baseboard, _ string, _, reply any) error {
			id := intact
			switch to.SerialNumber {
			case "slow", "frozen":
				<-ctx.Done()
				return spec.ErrSilent
			case "reinstalled":
				id = wire.Identity{}
			}
			id.Baseboard = to
			*reply.(*wire.Identity) = id
			return nil
		}
		s := machine.Describe("r1", r)
		s.Observe(r, f.probeMembers(t.Context(), r))
		if p := s.Problems; len(p) != 2 || p[0].Baseboard != sledOf("reinstalled") || !strings.HasPrefix(p[0].Problem, "has lost its store") ||
			p[1].Baseboard != sledOf("frozen") || !strings.HasPrefix(p[1].Problem, "does not respond") {
			t.Errorf("problems: %+v", p)
		}
		r.Resetting = true
		s = machine.Describe("r1", r)
		if s.Observe(r, f.probeMembers(t.Context(), r)); len(s.Problems) > 0 {
			t.Errorf("during a reset: %+v", s.Problems)
		}
	})
}
