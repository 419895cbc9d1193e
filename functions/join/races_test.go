package join

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"muster/functions/join/machine"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// hookedLog runs one-shot hooks around reads and writes, to interleave other requests at those
// points.
type hookedLog struct {
	store.Log
	beforeRead, afterWrite func()
}

func (s *hookedLog) Last(ctx context.Context, key string) (store.Revision, error) {
	if f := s.beforeRead; f != nil {
		s.beforeRead = nil
		f()
	}
	return s.Log.Last(ctx, key)
}

func (s *hookedLog) Write(ctx context.Context, entries []store.Entry) (uint64, error) {
	revision, err := s.Log.Write(ctx, entries)
	if f := s.afterWrite; f != nil {
		s.afterWrite = nil
		f()
	}
	return revision, err
}

// harness is the join function on in-memory stores, with shortcuts for requests to rack r1.
type harness struct {
	*function
	t        *testing.T
	networks *hookedLog
}

func newHarness(t *testing.T) *harness {
	networks, ids := &hookedLog{Log: store.NewMemory(wire.BucketNetworks)}, 0
	f := &function{
		Deps: Deps{
			Racks: store.NewMemory(wire.BucketRacks), Networks: networks, Now: time.Now,
			NewID: func() string { ids++; return string(rune('a' + ids)) },
		},
		log: slog.New(slog.DiscardHandler), requestSlots: make(chan struct{}, 1),
	}
	f.racks = store.New(f.Racks, machine.Codec, store.Config{})
	return &harness{f, t, networks}
}

// startRack sends a start request whose network config has the given infrastructure address.
func (o *harness) startRack(infra string) error {
	r := &spec.Request[wire.JoinRequest]{IDs: []string{"r1"}, Body: *joinRequest(1, "a", "b", "c")}
	r.Body.RackNetworkConfig.InfraIPFirst, r.Body.RackNetworkConfig.InfraIPLast = infra, infra
	_, err := o.start(o.t.Context(), r)
	return err
}

func (o *harness) resetRack() error {
	_, err := o.reset(o.t.Context(), &spec.Request[wire.RackReset]{IDs: []string{"r1"}, Body: wire.RackReset{Confirm: "r1"}})
	return err
}

// infraAddr returns the infrastructure address in the accepted network config.
func (o *harness) infraAddr() (string, error) {
	reply, err := o.network(o.t.Context(), &spec.Request[struct{}]{IDs: []string{"r1"}})
	if err != nil {
		return "", err
	}
	return reply.(wire.RackNetwork).Config.InfraIPFirst, nil
}

func (o *harness) must(err error) {
	o.t.Helper()
	if err != nil {
		o.t.Fatal(err)
	}
}

// A start that stalls once its config is stored may find the rack started, reset, and perhaps started anew by others. Whatever
// is accepted in the end has its config.
func TestStart_StalledBehindAReset(t *testing.T) {
	for name, anew := range map[string]bool{"and nothing more": false, "and a new start": true} {
		t.Run(name, func(t *testing.T) {
			o := newHarness(t)
			o.networks.afterWrite = func() {
				o.must(o.startRack("2001:db8::2"))
				o.must(o.resetRack())
				if anew {
					o.must(o.startRack("2001:db8::1"))
				}
			}
			o.must(o.startRack("2001:db8::1"))
			if got, err := o.infraAddr(); got != "2001:db8::1" {
				t.Errorf("the accepted config is %q, %v", got, err)
			}
		})
	}
}

// A reset removes the configs before the record, and may break off in between. What is asked then is answered as during any
// reset.
func TestReset_BrokenOff(t *testing.T) {
	o := newHarness(t)
	o.must(o.startRack("2001:db8::1"))
	rev, err := store.Read(t.Context(), o.Networks, "r1.1")
	o.must(err)
	remove := func() {
		if _, err := store.PurgeAt(t.Context(), o.Networks, "r1.1", rev.Revision); err != nil {
			t.Fatal(err)
		}
	}
	_, err = o.racks.Update(t.Context(), "r1", store.Origin{}, func(r *machine.Record, _ uint64) (bool, error) {
		r.Resetting = true
		return true, nil
	})
	o.must(err)
	if got, err := o.infraAddr(); got != "2001:db8::1" {
		t.Errorf("before the configs go: %q, %v", got, err)
	}
	remove()
	if err := o.startRack("2001:db8::1"); err == nil || wire.AsError(err).Code != wire.MultirackJoinInProgress {
		t.Errorf("start: %v", err)
	}
	if _, err := o.infraAddr(); err == nil || wire.AsError(err).Code != wire.RackNotFound {
		t.Errorf("network: %v", err)
	}
	o.must(o.resetRack())
	o.must(o.startRack("2001:db8::3"))
}

// A request that has seen the record looks for its config when a reset is through.
func TestReset_BetweenRecordAndConfig(t *testing.T) {
	o := newHarness(t)
	reset := func() { o.must(o.resetRack()) }
	o.must(o.startRack("2001:db8::1"))
	o.networks.beforeRead = reset
	if _, err := o.infraAddr(); err == nil || wire.AsError(err).Code != wire.RackNotFound {
		t.Errorf("network: %v", err)
	}
	o.must(o.startRack("2001:db8::1"))
	o.networks.beforeRead = reset
	o.must(o.startRack("2001:db8::1"))
	// One that is missing while nobody resets the rack is an error as before.
	rev, err := store.Read(t.Context(), o.Networks, "r1.1")
	o.must(err)
	_, err = store.PurgeAt(t.Context(), o.Networks, "r1.1", rev.Revision)
	o.must(err)
	if _, err := o.infraAddr(); err == nil || wire.AsError(err).Code != wire.CorruptRecord {
		t.Errorf("network without a config: %v", err)
	}
	if err := o.startRack("2001:db8::2"); err == nil || wire.AsError(err).Code != wire.CorruptRecord {
		t.Errorf("start without a config: %v", err)
	}
}

// Of two racks that name a sled the one that did so first has it, whatever else is written of it before its driver looks.
func TestOthers_TheFirstStaysFirst(t *testing.T) {
	for name, write := range map[string]func(o *harness) error{
		"another network config": func(o *harness) error { return o.startRack("2001:db8::2") },
		"completion": func(o *harness) error {
			ctx, cancel := context.WithTimeout(context.Background(), time.Millisecond)
			defer cancel()
			if _, err := o.complete(ctx, &spec.Request[struct{}]{IDs: []string{"r1"}}); wire.AsError(err).Code != wire.DeadlineExceeded {
				return err
			}
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o := newHarness(t)
				o.must(o.startRack("2001:db8::1"))
				_, err := o.start(t.Context(), &spec.Request[wire.JoinRequest]{IDs: []string{"r2"}, Body: withOwnSubnet("r2", joinRequest(1, "a", "b", "c"))})
				o.must(err)
				o.must(write(o))
				all, err := o.readRacks(t.Context(), "r1")
				o.must(err)
				now, err := o.racks.View(t.Context(), "r1")
				o.must(err)
				answers := []machine.SledReply{{From: sledOf("a")}}
				machine.Recognize(machine.Rival{Name: "r1", Record: now.Doc, Revision: now.Revision}, all, answers)
				if answers[0].Others.First != "" {
					t.Errorf("r2, written at %d, comes before %s", all[0].Revision, machine.Codec.Encode(now.Doc))
				}
			})
		})
	}
}

// withOwnSubnet gives the request a subnet derived from the number in the rack's name.
func withOwnSubnet(rack string, r *wire.JoinRequest) wire.JoinRequest {
	if rack != "r1" {
		r.RackNetworkConfig.RackSubnet = "fd00:" + rack[1:] + "::/56"
	}
	return *r
}
