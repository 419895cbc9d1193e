package machine

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/functions/join/quorum"
	"muster/internal/testing/property"
	"muster/internal/testing/tier"
	"muster/wire"
)

var changeInvariants = []invariant{
	{"a joined rack stays joined", func(_ *history, before, after *Record) string {
		if after.VisibleState() != before.VisibleState() || after.Completed != before.Completed || after.ID != before.ID || after.RackID != before.RackID {
			return "its identity or visible state changed"
		}
		return ""
	}},
	{"a subnet is never allocated twice", func(l *history, before, after *Record) string {
		for _, s := range slices.Concat(before.Sleds, after.Sleds) {
			if id := l.subnets[s.Subnet]; id != "" && id != s.ID {
				return s.Subnet.Net + " belonged to another sled"
			}
			l.subnets[s.Subnet] = s.ID
		}
		return ""
	}},
	{"an epoch is built on once a threshold has committed it", func(l *history, _, after *Record) string {
		if at := (epochOf{after.RackID, lastCommitted(after)}); len(l.commits[at]) < l.deals[at][0].Threshold {
			return "by " + names(l.commits[at])
		}
		return ""
	}},
}

// joinedChaos applies random events to a rack that has joined.
type joinedChaos struct {
	chaos
	waiting   []func() (bool, error) // members requests that are evaluated but not yet applied
	confirmed map[uint64]bool        // by generation
	ends      map[uint64]time.Time   // deadline of each trial, by generation
}

func joinedSimulation(t failer, kind string, members int, all ...wire.Baseboard) *simulation {
	sim := newSimulation(t, all...)
	_, _, _ = sim.begin(sim.stage(kind, &wire.JoinRequest{TrustQuorumPeers: all[:members], RackNetworkConfig: configNumber(1)}))
	_, _, _ = sim.complete()
	for sim.step(1) {
	}
	return sim
}

func (l *joinedChaos) operate() {
	var err error
	switch rapid.SampledFrom([]string{"members", "members", "later", "write", "former", "leave out", "configure", "confirm", "announce"}).Draw(l.t, "operator") {
	case "members":
		_, err = l.stageMembers(l.corrected().TrustQuorumPeers)()
	case "later":
		l.waiting = append(l.waiting, l.stageMembers(l.corrected().TrustQuorumPeers))
	case "write":
		if len(l.waiting) > 0 {
			_, err = l.waiting[0]()
			l.waiting = l.waiting[1:]
		}
	case "former":
		_, err = l.stageMembers(l.rec.Members())()
	case "leave out":
		_, err = l.stageMembers(slices.DeleteFunc(slices.Clone(l.rec.Peers), func(b wire.Baseboard) bool { return l.sleds[b].silent }))()
	case "configure":
		_, err = l.configure(l.anyConfig(), time.Duration(rapid.IntRange(0, 10).Draw(l.t, "within"))*time.Second)
	case "confirm":
		_, err = l.confirm(l.rec.HighestGeneration())
	case "announce":
		l.announce(l.sled())
	}
	l.countCode(err)
}

func (l *joinedChaos) stageMembers(peers []wire.Baseboard) func() (bool, error) {
	if len(peers) < quorum.MinMembers {
		peers = l.rec.Peers
	}
	return l.members(peers)
}

// checkSleds verifies the invariants that must hold for the sleds at all times.
func (l *joinedChaos) checkSleds() {
	l.tick()
	l.confirmed[l.rec.Accepted] = true
	if t := l.rec.trial(); t != nil {
		l.ends[t.Generation] = t.Before
	}
	newest := lastCommitted(l.rec)
	for b, s := range l.sleds {
		newest = max(newest, s.committed)
		if g := s.generation; g != 0 && !l.confirmed[g] && !l.now.Before(l.ends[g]) {
			l.t.Fatalf("an unconfirmed config outlived its trial: %s has %d", b, g)
		}
	}
	if newest != l.rec.committedEpoch() && newest != lastCommitted(l.rec) {
		l.t.Fatalf("the secret of a committed epoch would not be preserved: %d", newest)
	}
	for _, epoch := range []uint64{lastCommitted(l.rec), newest} {
		members := l.deals[epochOf{l.rec.RackID, epoch}][0].Baseboards()
		for b, s := range l.sleds {
			if has, is := s.configs[epoch] != nil, slices.Contains(members, b); has && !is || is && !has && l.wiped[b] == 0 && s.committed < epoch {
				l.t.Fatalf("exactly the members must hold shares: %s of epoch %d\n%s", b, epoch, encodeRecord(l.rec))
			}
		}
	}
}

// Operators change members and network configs while sleds and drivers stop and restart, and
// messages are lost, delayed and duplicated.
func TestChange_Property_RandomInterleavings(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	seen := map[string]int{}
	property.Check(t, func(rt *rapid.T) {
		l := &joinedChaos{confirmed: map[uint64]bool{}, ends: map[uint64]time.Time{}}
		l.t, l.all, l.wipes = rt, sledsNamed("s01..s08"), rapid.IntRange(0, 3).Draw(rt, "wipes") == 3
		l.simulation = joinedSimulation(rt, rapid.SampledFrom([]string{ByJoin, ByInitialize}).Draw(rt, "kind"), rapid.IntRange(3, 6).Draw(rt, "members"), l.all...)
		for range 200 {
			l.checkSleds()
			if err := l.rec.Behind(l.identities()); err != nil {
				rt.Fatalf("the record is behind its sleds without a restore: %v\n%s", err, encodeRecord(l.rec))
			}
			switch n := rapid.IntRange(0, 9).Draw(rt, "whose"); {
			case n >= 8:
				l.operate()
			case n == 7:
				for _, s := range l.sleds {
					s.silent = false
				}
			default:
				l.move()
			}
		}
		for _, s := range l.sleds {
			s.silent, s.broken = false, map[string]int{}
		}
		for range settleSteps {
			l.checkSleds()
			l.step(3)
			l.now = l.now.Add(time.Second)
		}
		for name, n := range l.seen {
			seen[name] += n
		}
		if c := Describe("r1", l.rec).Change; c != nil && (len(l.wiped) == 0 || len(c.Problems) == 0) {
			rt.Fatalf("after the faults stopped, the change neither ended nor reported a lost store: %s", encodeRecord(l.rec))
		} else if c != nil {
			return
		}
		for _, b := range l.all {
			s := l.sleds[b]
			l.announce(s)
			intact := s.started != nil && s.committed == l.rec.Epoch && s.generation == l.rec.Accepted
			if is := slices.Contains(l.rec.Members(), b); is && !intact && l.wiped[b] == 0 || !is && !s.clean() {
				rt.Fatalf("a member is incomplete, or a non-member still has rack state: %+v\n%s", s, encodeRecord(l.rec))
			}
		}
	})
	t.Logf("coverage: %v", seen)
}

func TestMembers_UntilNoSubnetIsLeft(t *testing.T) {
	all := sledsNamed("a,b,c,d,e")
	sim := joinedSimulation(t, ByJoin, 3, all...)
	sim.rec.Subnets = 254
	for i, x := range []struct {
		n    int
		want string
	}{{5, "NoSubnetLeft"}, {4, "<nil>"}, {3, "<nil>"}, {4, "NoSubnetLeft"}} {
		_, err := sim.members(all[:x.n])()
		got := fmt.Sprint(err)
		if err != nil {
			got = code(err)
		}
		for sim.step(1) {
		}
		if got != x.want || sim.rec.State != Completed {
			t.Fatalf("request %d: %s, and the rack is %s", i, got, sim.rec.State)
		}
	}
}
