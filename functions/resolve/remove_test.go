package resolve

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"muster/functions/resolve/machine"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/runtime/store"
	"muster/wire"
)

// racingLog is a bucket that calls before ahead of its first write, to simulate concurrent writers.
// Keys returns a fixed list, because the in-memory bucket does not list lease keys.
type racingLog struct {
	store.Log
	keys   []string
	before func()
}

func (b *racingLog) Keys(context.Context) ([]string, error) { return b.keys, nil }

func (b *racingLog) Write(ctx context.Context, entries []store.Entry) (uint64, error) {
	if f := b.before; f != nil {
		b.before = nil
		f()
	}
	return b.Log.Write(ctx, entries)
}

// remove deletes the existing leases, including those that are renewed while it runs. A backend
// that registers again in the meantime gets a success reply, so its lease is kept.
func TestRemove_WhileBackendsWrite(t *testing.T) {
	memory := store.NewMemory(wire.BucketBackends)
	log := &racingLog{Log: memory, keys: []string{"web.a", "web.renewed", "web.restarted"}}
	f := &function{leaseLog: log, records: store.New(store.NewMemory(wire.BucketServices), recordCodec, store.Config{})}
	held := store.New(memory, leaseCodec, store.Config{})
	change := func(name string, do func(*machine.Lease) bool) {
		t.Helper()
		_, err := held.Update(t.Context(), "web."+name, store.Origin{}, func(l *machine.Lease, _ uint64) (bool, error) { return do(l), nil })
		if err != nil {
			t.Fatal(err)
		}
	}
	register := func(name, token string) {
		change(name, func(l *machine.Lease) bool { return l.Register("", token, "[fd00::1]:80", time.Minute, time.Now()) })
	}
	for _, name := range []string{"a", "restarted", "renewed"} {
		register(name, "first")
	}
	log.before = func() {
		register("restarted", "second")
		change("renewed", func(l *machine.Lease) bool { return l.Renew("first", time.Now().Add(time.Second)) })
	}
	if _, err := f.remove(t.Context(), &runtime.Request[struct{}]{IDs: []string{"web"}}); err != nil {
		t.Fatal(err)
	}
	left, err := f.listLeases(t.Context(), "web")
	if err != nil {
		t.Fatal(err)
	}
	if len(left) != 1 || left[0].Key != "web.restarted" || !strings.Contains(string(left[0].Value), "second") {
		t.Errorf("left: %v", left)
	}
}

// A retry finishes a remove that was interrupted before all leases were deleted. It deletes leases
// that were only renewed in between, and keeps those that were registered since, even with an
// existing token.
func TestRemove_RetryFinishesAnInterruptedRemove(t *testing.T) {
	for name, c := range map[string]struct {
		since []string // backends that registered after the first attempt
		hand  func(records *store.Memory)
		left  string
	}{
		"no registration since":            {},
		"a new backend registered":         {since: []string{"web.new"}, left: "web.new"},
		"a remaining backend registered":   {since: []string{"web.c"}, left: "web.c"},
		"no registration, record purged":   {hand: func(m *store.Memory) { m.Delete("web", true) }},
		"one registration, record corrupt": {since: []string{"web.new"}, hand: func(m *store.Memory) { m.Put("web", []byte("{")) }, left: "web.new"},
	} {
		t.Run(name, func(t *testing.T) {
			services, backends := store.NewMemory(wire.BucketServices), store.NewMemory(wire.BucketBackends)
			f := &function{leaseLog: &racingLog{Log: backends, keys: []string{"web.a", "web.b", "web.c", "web.new"}}, records: store.New(services, recordCodec, store.Config{})}
			held := store.New(backends, leaseCodec, store.Config{})
			register := func(key string) {
				t.Helper()
				record, err := f.records.Update(t.Context(), "web", store.Origin{}, func(r *machine.Record, _ uint64) (bool, error) { return r.Define(leaseSource, time.Now()), nil })
				if err != nil {
					t.Fatal(err)
				}
				_, err = held.Update(t.Context(), key, store.Origin{}, func(l *machine.Lease, _ uint64) (bool, error) {
					defer func() { l.Under = record.Revision }()
					return l.Register(l.Lease, key, "[fd00::1]:80", time.Minute, time.Now()), nil
				})
				if err != nil {
					t.Fatal(err)
				}
			}
			for _, key := range []string{"web.a", "web.b", "web.c"} {
				register(key)
			}
			request := &runtime.Request[struct{}]{IDs: []string{"web"}, Origin: store.Origin{RequestID: "one", MemoKey: "_req.remove.web.one", Digest: "0"}}
			backends.Fault(func(op, key string) error {
				if op == "write" && key == "web.b" {
					return wire.Errorf(wire.Unavailable, "cut off")
				}
				return nil
			})
			if _, err := f.remove(t.Context(), request); err == nil {
				t.Fatal("the first attempt was not cut off")
			}
			backends.Fault(nil)
			for _, key := range []string{"web.b", "web.c"} {
				if _, err := held.Update(t.Context(), key, store.Origin{}, func(l *machine.Lease, _ uint64) (bool, error) { return l.Renew(key, time.Now()), nil }); err != nil {
					t.Fatal(err)
				}
			}
			for _, key := range c.since {
				register(key)
			}
			if c.hand != nil {
				c.hand(services)
			}
			if _, err := f.remove(t.Context(), request); err != nil {
				t.Fatal(err)
			}
			left, err := f.listLeases(t.Context(), "web")
			if err != nil {
				t.Fatal(err)
			}
			var keys []string
			for _, rev := range left {
				keys = append(keys, rev.Key)
			}
			if got := strings.Join(keys, " "); got != c.left {
				t.Errorf("left: %s, want %s", got, c.left)
			}
		})
	}
}

// A registration that is in flight during a remove succeeds, and a retry of that remove keeps it.
func TestRemove_RetryKeepsAConcurrentRegistration(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		bus, err := runtime.Connect(runtime.Options{Name: "resolve", Dial: runtime.URL(natstest.Start(t).URL()), Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		defer bus.Close(t.Context())
		backends := store.NewMemory(wire.BucketBackends)
		log := &racingLog{Log: backends, keys: []string{"web.a"}}
		f := &function{
			Deps: Deps{NewID: func() string { return "token" }}, leaseLog: log, leaseStore: store.New(store.Log(log), leaseCodec, store.Config{}),
			records:  store.New(store.NewMemory(wire.BucketServices), recordCodec, store.Config{}),
			backends: runtime.NewMirror(bus, runtime.Backends, machine.DecodeLease, nil, nil), // never run, so it stays empty
			services: runtime.NewMirror(bus, runtime.Services, machine.DecodeRecord, nil, nil),
		}
		request := &runtime.Request[struct{}]{IDs: []string{"web"}, Origin: store.Origin{RequestID: "one", MemoKey: "_req.remove.web.one", Digest: "0"}}
		remove := func() {
			t.Helper()
			if _, err := f.remove(t.Context(), request); err != nil {
				t.Fatal(err)
			}
		}
		log.before = remove
		if _, err := f.register(t.Context(), &runtime.Request[wire.Register]{IDs: []string{"web", "a"}, Body: wire.Register{Address: "[fd00::1]:80"}}); err != nil {
			t.Fatal(err)
		}
		remove()
		if left, err := f.listLeases(t.Context(), "web"); err != nil || len(left) != 1 {
			t.Errorf("left: %v, %v", left, err)
		}
	})
}
