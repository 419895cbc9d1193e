package join

import (
	"cmp"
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

// beforeWriteLog runs a one-shot hook before the next write.
type beforeWriteLog struct {
	store.Log
	before func()
}

func (l *beforeWriteLog) Write(ctx context.Context, entries []store.Entry) (uint64, error) {
	if f := l.before; f != nil {
		l.before = nil
		f()
	}
	return l.Log.Write(ctx, entries)
}

// A reset whose caller has timed out keeps running while the caller repeats it and starts the rack
// again. The first reset must not affect the new join, wherever it was overtaken.
func TestReset_OvertakenResetSparesANewJoin(t *testing.T) {
	for _, overtaken := range []string{"before the read", "before the first config", "before the record"} {
		t.Run(overtaken, func(t *testing.T) {
			racks, networks := &beforeWriteLog{Log: store.NewMemory(wire.BucketRacks)}, &beforeWriteLog{Log: store.NewMemory(wire.BucketNetworks)}
			f := &function{Deps: Deps{Now: time.Now, Racks: racks, Networks: networks}}
			f.racks = store.New(store.Log(racks), machine.Codec, store.Config{})
			ctx := t.Context()
			start := func(id string) {
				t.Helper()
				config, err := f.storeConfig(ctx, "r1", 1, &wire.RackNetworkConfig{InfraIPFirst: id})
				if err != nil {
					t.Fatal(err)
				}
				req := &wire.JoinRequest{RackNetworkConfig: &wire.RackNetworkConfig{}}
				if _, err := f.racks.Update(ctx, "r1", store.Origin{}, func(r *machine.Record, _ uint64) (bool, error) {
					return beginRecord(r, id, req, config.generation)
				}); err != nil {
					t.Fatal(err)
				}
			}
			start("first")
			resetting, err := f.racks.Update(ctx, "r1", store.Origin{}, func(r *machine.Record, _ uint64) (bool, error) {
				r.Resetting = true
				return true, nil
			})
			if err != nil {
				t.Fatal(err)
			}
			other := func() {
				if err := f.deleteRack(ctx, "r1", resetting.Revision, 1+resetMargin, store.Origin{}); err != nil {
					t.Fatal(err)
				}
				start("second")
			}
			switch overtaken {
			case "before the read":
				other()
			case "before the first config":
				networks.before = other
			default:
				racks.before = other
			}
			if err := f.deleteRack(ctx, "r1", resetting.Revision, 1+resetMargin, store.Origin{}); err != nil {
				t.Fatal(err)
			}
			now, err := f.racks.View(ctx, "r1")
			if err != nil || now.Doc.ID != "second" {
				t.Fatalf("the new join's record is %+v, %v", now.Doc, err)
			}
			if c, err := f.readConfig(ctx, "r1", now.Doc.Accepted); err != nil || c.InfraIPFirst != "second" {
				t.Errorf("the new join's config is %+v, %v", c, err)
			}
		})
	}
}

// A reset with a request ID is applied once. A retry that arrives after the rack was started again
// succeeds and resets nothing.
func TestReset_RetrySparesANewJoin(t *testing.T) {
	racks := store.NewMemory(wire.BucketRacks)
	f := &function{Deps: Deps{Now: time.Now, Racks: racks, Networks: store.NewMemory(wire.BucketNetworks)}, log: slog.New(slog.DiscardHandler)}
	f.racks = store.New(store.Log(racks), machine.Codec, store.Config{})
	start := func(id string) {
		t.Helper()
		if _, err := f.racks.Update(t.Context(), "r1", store.Origin{}, func(r *machine.Record, _ uint64) (bool, error) {
			return beginRecord(r, id, &wire.JoinRequest{RackNetworkConfig: &wire.RackNetworkConfig{}}, 1)
		}); err != nil {
			t.Fatal(err)
		}
	}
	reset := func(id string) error {
		r := &spec.Request[wire.RackReset]{IDs: []string{"r1"}, Body: wire.RackReset{Confirm: "r1"}}
		if id != "" {
			r.Origin = store.Origin{RequestID: id, MemoKey: "_req.reset.r1." + id, Digest: "same"}
		}
		_, err := f.reset(t.Context(), r)
		return err
	}
	start("first")
	for range 2 { // the second time, the rack does not exist
		if err := reset("id"); err != nil {
			t.Fatal(err)
		}
	}
	start("second")
	if err := reset("id"); err != nil {
		t.Fatal(err)
	}
	if now, err := f.racks.View(t.Context(), "r1"); err != nil || now.Doc.ID != "second" || now.Doc.Resetting {
		t.Errorf("the new join's record is %+v, %v", now.Doc, err)
	}
	if err := reset("another"); err != nil {
		t.Fatal(err)
	}
	if err := reset(""); wire.AsError(err).Code != wire.RackNotFound {
		t.Errorf("the reset without an id: %v", err)
	}
}

// A reset that failed because of silent sleds can be repeated with force under the same request ID.
func TestReset_RetryMayAddForce(t *testing.T) {
	b := wire.Baseboard{PartNumber: "p", SerialNumber: "s"}
	f := &function{
		Deps: Deps{
			Racks: store.NewMemory(wire.BucketRacks), Networks: store.NewMemory(wire.BucketNetworks), Now: time.Now,
			Ask: func(context.Context, wire.Baseboard, string, any, any) error { return spec.ErrSilent },
		},
		log: slog.New(slog.DiscardHandler), requestSlots: make(chan struct{}, 1),
	}
	f.racks = store.New(f.Racks, machine.Codec, store.Config{})
	if _, err := f.racks.Update(t.Context(), "r1", store.Origin{}, func(r *machine.Record, _ uint64) (bool, error) {
		*r = machine.Record{Kind: machine.ByJoin, ID: "id", State: machine.Starting, Peers: []wire.Baseboard{b}, Known: []wire.Baseboard{b}}
		return true, nil
	}); err != nil {
		t.Fatal(err)
	}
	reset := func(force bool, digest string) error {
		_, err := f.reset(t.Context(), &spec.Request[wire.RackReset]{
			IDs: []string{"r1"}, Body: wire.RackReset{Confirm: "r1", Force: force},
			Origin: store.Origin{RequestID: "id", MemoKey: "_req.reset.r1.id", Digest: digest},
		})
		return err
	}
	if err := reset(false, "one"); wire.AsError(err).Code != wire.Unavailable || wire.AsError(err).Details["reason"] != wire.NotConnected {
		t.Fatalf("with a silent sled: %v", err)
	}
	if err := reset(true, "other"); err != nil {
		t.Errorf("repeated with force: %v", err)
	}
}

// A sled that replies with a retryable error, as after a stall, is retried before it counts as
// unreachable.
func TestReset_RetriesSledsAfterRetryableErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		board := wire.Baseboard{PartNumber: "p", SerialNumber: "s"}
		for busy, left := range map[int]int{0: 0, 1: 0, 2: 0, 100: 1} {
			asked := 0
			f := &function{requestSlots: make(chan struct{}, 1), Deps: Deps{Ask: func(context.Context, wire.Baseboard, string, any, any) error {
				if asked++; asked <= busy {
					return wire.Errorf(wire.DeadlineExceeded, "the sled stalled")
				}
				return nil
			}}}
			got := f.eraseSleds(t.Context(), &machine.Record{Known: []wire.Baseboard{board}})
			if len(got) != left || left == 0 && asked != busy+2 {
				t.Errorf("busy %d times: left %v after %d requests", busy, got, asked)
			}
		}
	})
}

// The rack is reset and joins again while a reset is still asking the old sleds.
func TestReset_SparesAJoinThatBeganMeanwhile(t *testing.T) {
	f := &function{Deps: Deps{Racks: store.NewMemory(wire.BucketRacks), Now: time.Now}, requestSlots: make(chan struct{}, 1)}
	f.racks = store.New(f.Racks, machine.Codec, store.Config{})
	put := func(id string) error {
		return f.updateRecord(t.Context(), "r1", func(r *machine.Record) bool {
			*r = machine.Record{Kind: machine.ByJoin, ID: id, State: machine.Completed, Peers: sledsOf("a"), LastCommitted: new(uint64(1))}
			return true
		})
	}
	if err := put("old"); err != nil {
		t.Fatal(err)
	}
	f.Ask = func(context.Context, wire.Baseboard, string, any, any) error {
		return cmp.Or(put("new"), spec.ErrSilent)
	}
	_, err := f.reset(t.Context(), &spec.Request[wire.RackReset]{IDs: []string{"r1"}, Body: wire.RackReset{Confirm: "r1"}})
	if now, viewErr := f.racks.View(t.Context(), "r1"); viewErr != nil || now.Doc.ID != "new" || now.Doc.Resetting || wire.AsError(err).Code != wire.RackNotFound {
		t.Errorf("the reset returned %v, and left %+v (%v)", err, now.Doc, viewErr)
	}
}
