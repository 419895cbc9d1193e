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
func (h *harness) startRack(infra string) error {
	r := &spec.Request[wire.JoinRequest]{IDs: []string{"r1"}, Body: *joinRequest(1, "a", "b", "c")}
	r.Body.RackNetworkConfig.InfraIPFirst, r.Body.RackNetworkConfig.InfraIPLast = infra, infra
	_, err := h.start(h.t.Context(), r)
	return err
}

func (h *harness) resetRack() error {
	_, err := h.reset(h.t.Context(), &spec.Request[wire.RackReset]{IDs: []string{"r1"}, Body: wire.RackReset{Confirm: "r1"}})
	return err
}

// infraAddr returns the infrastructure address in the accepted network config.
func (h *harness) infraAddr() (string, error) {
	reply, err := h.network(h.t.Context(), &spec.Request[struct{}]{IDs: []string{"r1"}})
	if err != nil {
		return "", err
	}
	return reply.(wire.RackNetwork).Config.InfraIPFirst, nil
}

func (h *harness) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

// While a start request is stalled after storing its config, other requests may start the rack,
// reset it, and start it again. The config that is finally accepted must still be stored.
func TestStart_StalledBehindAReset(t *testing.T) {
	for name, restart := range map[string]bool{"reset only": false, "reset and a new start": true} {
		t.Run(name, func(t *testing.T) {
			h := newHarness(t)
			h.networks.afterWrite = func() {
				h.must(h.startRack("2001:db8::2"))
				h.must(h.resetRack())
				if restart {
					h.must(h.startRack("2001:db8::1"))
				}
			}
			h.must(h.startRack("2001:db8::1"))
			if got, err := h.infraAddr(); got != "2001:db8::1" {
				t.Errorf("the accepted config is %q, %v", got, err)
			}
		})
	}
}

// A reset deletes the configs before the record. If it is interrupted in between, requests get the
// same replies as during any reset.
func TestReset_InterruptedBeforeDeletingTheRecord(t *testing.T) {
	h := newHarness(t)
	h.must(h.startRack("2001:db8::1"))
	rev, err := store.Read(t.Context(), h.Networks, "r1.1")
	h.must(err)
	remove := func() {
		if _, err := store.PurgeAt(t.Context(), h.Networks, "r1.1", rev.Revision); err != nil {
			t.Fatal(err)
		}
	}
	_, err = h.racks.Update(t.Context(), "r1", store.Origin{}, func(r *machine.Record, _ uint64) (bool, error) {
		r.Resetting = true
		return true, nil
	})
	h.must(err)
	if got, err := h.infraAddr(); got != "2001:db8::1" {
		t.Errorf("before the configs are deleted: %q, %v", got, err)
	}
	remove()
	if err := h.startRack("2001:db8::1"); err == nil || wire.AsError(err).Code != wire.MultirackJoinInProgress {
		t.Errorf("start: %v", err)
	}
	if _, err := h.infraAddr(); err == nil || wire.AsError(err).Code != wire.RackNotFound {
		t.Errorf("network: %v", err)
	}
	h.must(h.resetRack())
	h.must(h.startRack("2001:db8::3"))
}

// A reset finishes between a request's read of the record and its read of the config.
func TestReset_BetweenRecordAndConfig(t *testing.T) {
	h := newHarness(t)
	reset := func() { h.must(h.resetRack()) }
	h.must(h.startRack("2001:db8::1"))
	h.networks.beforeRead = reset
	if _, err := h.infraAddr(); err == nil || wire.AsError(err).Code != wire.RackNotFound {
		t.Errorf("network: %v", err)
	}
	h.must(h.startRack("2001:db8::1"))
	h.networks.beforeRead = reset
	h.must(h.startRack("2001:db8::1"))
	// Without a reset, a missing config is an error.
	rev, err := store.Read(t.Context(), h.Networks, "r1.1")
	h.must(err)
	_, err = store.PurgeAt(t.Context(), h.Networks, "r1.1", rev.Revision)
	h.must(err)
	if _, err := h.infraAddr(); err == nil || wire.AsError(err).Code != wire.CorruptRecord {
		t.Errorf("network without a config: %v", err)
	}
	if err := h.startRack("2001:db8::2"); err == nil || wire.AsError(err).Code != wire.CorruptRecord {
		t.Errorf("start without a config: %v", err)
	}
}

// The rack that listed a sled first keeps its precedence, even if its record is written again
// before the driver runs.
func TestOtherRacks_LaterWritesKeepPrecedence(t *testing.T) {
	for name, write := range map[string]func(h *harness) error{
		"another network config": func(h *harness) error { return h.startRack("2001:db8::2") },
		"completion": func(h *harness) error {
			ctx, cancel := context.WithTimeout(context.Background(), time.Millisecond)
			defer cancel()
			if _, err := h.complete(ctx, &spec.Request[struct{}]{IDs: []string{"r1"}}); wire.AsError(err).Code != wire.DeadlineExceeded {
				return err
			}
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHarness(t)
				h.must(h.startRack("2001:db8::1"))
				_, err := h.start(t.Context(), &spec.Request[wire.JoinRequest]{IDs: []string{"r2"}, Body: withOwnSubnet("r2", joinRequest(1, "a", "b", "c"))})
				h.must(err)
				h.must(write(h))
				all, err := h.readRacks(t.Context(), "r1")
				h.must(err)
				now, err := h.racks.View(t.Context(), "r1")
				h.must(err)
				replies := []machine.SledReply{{From: sledOf("a")}}
				machine.Recognize(machine.Rival{Name: "r1", Record: now.Doc, Revision: now.Revision}, all, replies)
				if replies[0].Others.First != "" {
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
