package machine

import (
	"cmp"
	"testing"
	"time"

	"muster/functions/join/quorum"
	"muster/wire"
)

// A sled whose error text keeps changing does not cause a write for every reply.
func TestApplyReplies_RateLimitsWritesOfProblems(t *testing.T) {
	a, b, c := wire.Baseboard{PartNumber: "p", SerialNumber: "a"}, wire.Baseboard{PartNumber: "p", SerialNumber: "b"}, wire.Baseboard{PartNumber: "p", SerialNumber: "c"}
	words := 0
	fails := func(who wire.Baseboard) SledReply {
		words++
		return SledReply{From: who, Op: wire.SledStart, Err: wire.Errorf(wire.Internal, "failure %d", words)}
	}
	acks := func(who wire.Baseboard) SledReply { return SledReply{From: who, Op: wire.SledStart} }
	r := &Record{State: StartingAgents, Peers: []wire.Baseboard{a, b, c}, Sleds: []Sled{{Baseboard: a}, {Baseboard: b}, {Baseboard: c}}}
	for i, x := range []struct {
		age     time.Duration
		replies []SledReply
		written bool
	}{
		{0, []SledReply{fails(a)}, false},
		{newProblemDelay - 1, []SledReply{fails(a)}, false},
		{newProblemDelay, []SledReply{fails(a)}, true},
		{newProblemDelay, []SledReply{fails(a)}, false}, // only the text differs
		{0, []SledReply{fails(a), fails(b)}, false},     // a second sled fails
		{newProblemDelay, []SledReply{fails(a), fails(b)}, true},
		{problemTextDelay - 1, []SledReply{fails(b), fails(a)}, false},
		{problemTextDelay, []SledReply{fails(a), fails(b)}, true},
		{0, []SledReply{fails(a), fails(b), acks(c)}, true}, // progress
		{0, []SledReply{fails(a), acks(b)}, true},
	} {
		before := string(encodeRecord(r))
		changed := ApplyReplies(r.Clone(), r, x.replies, time.Time{}, nil, x.age)
		if changed != x.written {
			t.Errorf("%d: written %t, want %t: %s", i, changed, x.written, encodeRecord(r))
		}
		if same := before == string(encodeRecord(r)); same == changed {
			t.Errorf("%d: reported a change: %t; record unchanged: %t", i, changed, same)
		}
	}
}

// clocks maps elapsed time to wall-clock readings, including clocks that jump or differ between
// replicas.
var clocks = map[string]func(d time.Duration) time.Time{
	"right":     func(d time.Duration) time.Time { return time.Unix(1000, 0).Add(d) },
	"set back":  func(d time.Duration) time.Time { return time.Unix(1000, 0).Add(-d * 3600) },
	"set ahead": func(d time.Duration) time.Time { return time.Unix(1000, 0).Add(d * 3600) },
	"two clocks an hour apart": func(d time.Duration) time.Time {
		return time.Unix(1000, 0).Add(d + time.Hour*(d/time.Second%2))
	},
}

// A coordinator whose replies are unusable is replaced like a silent one, and a busy one is not.
// Wall clocks do not affect the result.
func TestApplyReplies_ReplacesACoordinatorWithUnusableReplies(t *testing.T) {
	peers := []wire.Baseboard{{PartNumber: "p", SerialNumber: "a"}, {PartNumber: "p", SerialNumber: "b"}, {PartNumber: "p", SerialNumber: "c"}}
	for name, x := range map[string]struct {
		answer   SledReply
		replaced bool
	}{
		"silent":                 {Silent(SledRequest{To: peers[0], Op: wire.SledCoordinatorStatus}), true},
		"garbage":                {SledReply{Err: wire.Errorf(wire.Internal, "unreadable reply")}, true},
		"an unknown code":        {SledReply{Err: wire.Errorf("NoSuchCode", "")}, true},
		"another epoch":          {SledReply{Status: &quorum.CoordinatorStatus{Config: quorum.Configuration{RackID: "r", Epoch: 1}}}, true},
		"no configuration":       {SledReply{Status: &quorum.CoordinatorStatus{Config: quorum.Configuration{RackID: "r", Epoch: 2}}}, true},
		"timeout":                {SledReply{Err: wire.Errorf(wire.DeadlineExceeded, "")}, true},
		"timeout of reconfigure": {SledReply{Op: wire.SledReconfigure, Err: wire.Errorf(wire.DeadlineExceeded, "")}, true},
		"busy":                   {SledReply{Err: wire.Errorf(wire.Busy, "")}, false},
		"recovering":             {SledReply{Err: wire.Errorf(wire.Busy, "the secret is being recovered")}, false},
	} {
		for step, clock := range clocks {
			t.Run(name+", "+step, func(t *testing.T) {
				x.answer.From, x.answer.Op = peers[0], cmp.Or(x.answer.Op, wire.SledCoordinatorStatus)
				r := &Record{State: Reconfiguring, RackID: "r", Epoch: 2, Peers: peers, Coordinator: &peers[0], Told: true}
				replaced := time.Duration(-1)
				for d := time.Duration(0); d < 2*coordinatorTimeout && replaced < 0; d += time.Second {
					ApplyReplies(r.Clone(), r, []SledReply{x.answer}, clock(d), nil, d)
					if r.State == Starting {
						replaced = d
					}
				}
				if x.replaced != (replaced == coordinatorTimeout) || !x.replaced && replaced >= 0 {
					t.Errorf("replaced after %v: %s", replaced, encodeRecord(r))
				}
				if r.coordinatorRejected() {
					t.Error("the reply counted as an immediate rejection")
				}
			})
		}
	}
}

// If a sled has seen the maximum epoch, no epoch can start, and the record gives the reason.
func TestApplyReplies_ReportsExhaustedEpochs(t *testing.T) {
	a := wire.Baseboard{PartNumber: "p", SerialNumber: "a"}
	r := &Record{State: Starting, RackID: "r", Peers: []wire.Baseboard{a}}
	id := &wire.Identity{Baseboard: a, RackID: new("r"), PreparedEpoch: new(uint64(quorum.MaxEpoch))}
	ApplyReplies(r.Clone(), r, []SledReply{{From: a, Op: wire.SledIdentity, Identity: id}}, time.Time{}, nil, newProblemDelay)
	if r.State != Starting || len(r.Problems) != 1 {
		t.Errorf("the record does not explain why the rack is blocked: %s", encodeRecord(r))
	}
}
