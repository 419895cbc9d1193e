package join

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"muster/functions/join/machine"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// Each request to a hung coordinator takes the full timeout. The coordinator must still be replaced
// after 5 to 10 s, however often step is called.
func TestStep_HangingCoordinatorIsReplacedInTime(t *testing.T) {
	for woken := time.Duration(0); woken <= time.Second; woken += time.Second / 20 {
		hangingCoordinator(t, woken)
	}
}

// hangingCoordinator checks that a hung coordinator is replaced in time if step is called at least
// every wakeInterval, as happens when sleds announce themselves.
func hangingCoordinator(t *testing.T, wakeInterval time.Duration) {
	t.Helper()
	first, second := sledOf("a"), sledOf("b")
	now, silent := time.Unix(1, 0), time.Time{}
	var took wire.Baseboard
	racks := store.NewMemory(wire.BucketRacks)
	f := &function{
		Deps: Deps{
			Racks: racks, Networks: store.NewMemory(wire.BucketNetworks), NewID: func() string { return "id" },
			Now: func() time.Time { return now },
			Ask: func(ctx context.Context, to wire.Baseboard, op string, _, reply any) error {
				if to == first && !silent.IsZero() {
					until, _ := ctx.Deadline()
					now = now.Add(time.Until(until))
					return spec.ErrSilent
				}
				switch op {
				case wire.SledIdentity:
					reply.(*wire.Identity).Baseboard = to
				case wire.SledReconfigure:
					took = to
					if to == first {
						silent = now
					}
				}
				return nil
			},
		},
		log: slog.New(slog.DiscardHandler), requestSlots: make(chan struct{}, maxSledRequests),
	}
	f.racks = store.New(store.Log(racks), machine.Codec, store.Config{})
	body := wire.JoinRequest{TrustQuorumPeers: []wire.Baseboard{first, second, sledOf("c")}, RackNetworkConfig: configOf(1)}
	if _, err := f.start(t.Context(), &spec.Request[wire.JoinRequest]{IDs: []string{"r1"}, Body: body}); err != nil {
		t.Fatal(err)
	}
	for n, came := 0, now; took != second && now.Before(silent.Add(time.Minute)) || silent.IsZero(); n++ {
		if p := f.step(t.Context(), "r1", spec.Attempt{Revision: revision(t, f), N: n, Age: now.Sub(came)}); p.Changed {
			n, came = -1, now
		} else {
			now = now.Add(min(p.Wait, wakeInterval))
		}
	}
	if d := now.Sub(silent); took != second || d < 5*time.Second || d > 9*time.Second {
		t.Errorf("with a step every %v, %v took over after %v", wakeInterval, took, d)
	}
}

// revision returns the current revision of the record of rack r1.
func revision(t *testing.T, f *function) uint64 {
	t.Helper()
	r, err := f.racks.View(t.Context(), "r1")
	if err != nil {
		t.Fatal(err)
	}
	return r.Revision
}

// A follower can deliver a revision before the leader, which serves reads, has stored it.
func TestStep_RetriesARevisionThatTheLeaderLacks(t *testing.T) {
	f := &function{log: slog.New(slog.DiscardHandler)}
	f.racks = store.New(store.Log(store.NewMemory(wire.BucketRacks)), machine.Codec, store.Config{})
	if p := f.step(t.Context(), "r1", spec.Attempt{Revision: 1}); p.Wait == 0 || p.Wait > machine.Retry(0) {
		t.Errorf("step returned %+v, want a retry", p)
	}
	if p := f.step(t.Context(), "r1", spec.Attempt{Revision: 1, N: 9, Age: readLagLimit}); p != (spec.Progress{}) {
		t.Errorf("for a deleted record, step returned %+v", p)
	}
}

// The age of an old revision must not count towards the coordinator timeout of a newer one, whether
// the record changed between two steps or during a round.
func TestStep_AgeAppliesOnlyToItsRevision(t *testing.T) {
	begun := recordIn(t, machine.Preparing)
	racks := store.NewMemory(wire.BucketRacks)
	asked := 0
	f := &function{Deps: Deps{Racks: racks, Now: time.Now}, log: slog.New(slog.DiscardHandler), requestSlots: make(chan struct{}, maxSledRequests)}
	f.racks = store.New(store.Log(racks), machine.Codec, store.Config{})
	write := func(change func(*machine.Record)) uint64 {
		r, err := f.racks.Update(t.Context(), "r1", store.Origin{}, func(r *machine.Record, _ uint64) (bool, error) { change(r); return true, nil })
		if err != nil {
			t.Fatal(err)
		}
		return r.Revision
	}
	f.Ask = func(_ context.Context, _ wire.Baseboard, op string, _, _ any) error {
		if op == wire.SledIdentity { // the probe of the missing member
			return spec.ErrSilent
		}
		if asked++; asked == 1 { // another replica got no reply either
			write(func(r *machine.Record) { r.SilentSince = new(time.Unix(1, 0)) })
		}
		return spec.ErrSilent
	}
	old := spec.Attempt{Revision: write(func(r *machine.Record) { *r = *begun.Clone() }), N: 9, Age: time.Hour}
	f.step(t.Context(), "r1", old)
	if p := f.step(t.Context(), "r1", old); p != (spec.Progress{}) || asked != 1 {
		t.Errorf("step returned %+v for the old revision after %d requests; the newer revision is a separate work item", p, asked)
	}
	if r, err := f.racks.View(t.Context(), "r1"); err != nil || r.Doc.State != machine.Preparing {
		t.Errorf("the coordinator was replaced: %v, %v", r.Doc.State, err)
	}
}

// A stall of the replica during a round does not count towards the coordinator timeout.
func TestStep_ReplicaStallDoesNotTimeOutTheCoordinator(t *testing.T) {
	begun := recordIn(t, machine.Preparing)
	now := time.Unix(1, 0)
	f := &function{Deps: Deps{Racks: store.NewMemory(wire.BucketRacks), Now: func() time.Time { return now }}, log: slog.New(slog.DiscardHandler), requestSlots: make(chan struct{}, maxSledRequests)}
	f.racks = store.New(f.Racks, machine.Codec, store.Config{})
	f.Ask = func(context.Context, wire.Baseboard, string, any, any) error {
		now = now.Add(8 * time.Second)
		return spec.ErrSilent
	}
	if _, err := f.racks.Update(t.Context(), "r1", store.Origin{}, func(r *machine.Record, _ uint64) (bool, error) {
		*r = *begun.Clone()
		r.SilentSince = new(now)
		return true, nil
	}); err != nil {
		t.Fatal(err)
	}
	f.step(t.Context(), "r1", spec.Attempt{Revision: revision(t, f), Age: time.Second})
	if r, err := f.racks.View(t.Context(), "r1"); err != nil || r.Doc.State != machine.Preparing {
		t.Errorf("the coordinator was replaced: %v, %v", r.Doc.State, err)
	}
}

// If every sled rejects the coordinator role, the record holds the errors, and its writes are rate
// limited.
func TestStep_RateLimitsWritesOfRejections(t *testing.T) {
	begun := recordIn(t, machine.Requested)
	racks, now := store.NewMemory(wire.BucketRacks), time.Unix(1, 0)
	f := &function{Deps: Deps{Racks: racks, Now: func() time.Time { return now }}, log: slog.New(slog.DiscardHandler), requestSlots: make(chan struct{}, maxSledRequests)}
	f.racks = store.New(store.Log(racks), machine.Codec, store.Config{})
	f.Ask = func(_ context.Context, to wire.Baseboard, op string, _, reply any) error {
		if op == wire.SledReconfigure {
			return wire.Errorf(wire.Internal, "no space left")
		}
		reply.(*wire.Identity).Baseboard = to
		return nil
	}
	if _, err := f.racks.Update(t.Context(), "r1", store.Origin{}, func(r *machine.Record, _ uint64) (bool, error) { *r = *begun.Clone(); return true, nil }); err != nil {
		t.Fatal(err)
	}
	written, end := 0, now.Add(time.Hour)
	for n, came := 0, now; now.Before(end); n++ {
		if p := f.step(t.Context(), "r1", spec.Attempt{Revision: revision(t, f), N: n, Age: now.Sub(came)}); p.Changed {
			written++
			n, came = -1, now
		} else {
			now = now.Add(p.Wait)
		}
	}
	if most := 2 * int(time.Hour/(10*time.Second)+20); written > most {
		t.Errorf("written %d times in an hour, want %d at most", written, most)
	}
	r, err := f.racks.View(t.Context(), "r1")
	if err != nil || len(machine.Describe("r1", r.Doc).Problems) < 2 {
		t.Errorf("the record lacks the sleds' error: %v, %s", err, machine.Codec.Encode(r.Doc))
	}
}

// A missing network config blocks the rack, and the status names the config.
func TestStep_ReportsAMissingNetworkConfig(t *testing.T) {
	begun := recordIn(t, machine.ConfiguringNetwork)
	racks := store.NewMemory(wire.BucketRacks)
	f := &function{
		Deps: Deps{
			Racks: racks, Networks: store.NewMemory(wire.BucketNetworks), Now: time.Now,
			Ask: func(context.Context, wire.Baseboard, string, any, any) error { t.Error("a sled was asked"); return nil },
		},
		log: slog.New(slog.DiscardHandler), requestSlots: make(chan struct{}, maxSledRequests),
	}
	f.racks = store.New(store.Log(racks), machine.Codec, store.Config{})
	if _, err := f.racks.Update(t.Context(), "r1", store.Origin{}, func(r *machine.Record, _ uint64) (bool, error) { *r = *begun.Clone(); return true, nil }); err != nil {
		t.Fatal(err)
	}
	p := f.step(t.Context(), "r1", spec.Attempt{Revision: revision(t, f), N: 1, Age: time.Second})
	r, err := f.racks.View(t.Context(), "r1")
	if err != nil || !p.Changed {
		t.Fatalf("step returned %+v, %v", p, err)
	}
	if st := machine.Describe("r1", r.Doc); len(st.Problems) != 3 || !strings.Contains(st.Problems[0].Problem, "nats kv get muster_networks r1.1") {
		t.Errorf("the status does not name the missing config: %+v", st)
	}
	if p := f.step(t.Context(), "r1", spec.Attempt{Revision: revision(t, f), N: 1, Age: time.Hour}); p.Changed || p.Wait == 0 {
		t.Errorf("after the problem was stored, step returned %+v", p)
	}
}
