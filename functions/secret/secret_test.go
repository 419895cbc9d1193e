package secret

import (
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"muster/functions/internal/references"
	"muster/internal/seal"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/runtime/store"
	"muster/wire"
)

func TestMain(m *testing.M) { os.Exit(natstest.Main(m)) }

func TestVersions(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		ctx, log := t.Context(), slog.New(slog.DiscardHandler)
		bus, err := runtime.Connect(runtime.Options{Dial: runtime.URL(natstest.Start(t).URL()), Log: log})
		must(err)
		defer bus.Close(ctx)
		f := newFunction(Deps{Bus: bus, Log: log})
		time.Sleep(2 * time.Second) // the bus creates the buckets
		set := func(value string) (wire.SecretChanged, error) {
			reply, err := f.set(ctx, &runtime.Request[wire.Raw]{IDs: []string{"db"}, Body: wire.Raw(value)})
			changed, _ := reply.(wire.SecretChanged)
			return changed, err
		}
		var versions []string
		for _, value := range []string{"unused", "declared", "newest"} {
			changed, err := set(value)
			must(err)
			versions = append(versions, changed.Version)
		}
		if again, err := set("newest"); err != nil || again.Changed || again.Version != versions[2] {
			t.Errorf("the same value again: %+v, %v", again, err)
		}
		for _, value := range []string{"", strings.Repeat("x", wire.SecretMax+1)} {
			if _, err := set(value); err == nil {
				t.Errorf("a value of %d bytes was accepted", len(value))
			}
		}
		expectValues := func(want string) {
			t.Helper()
			var got []string
			for _, id := range versions {
				stored, err := store.First(ctx, f.bucket, seal.ClearKey("db", id)) // the oldest revision
				must(err)
				got = append(got, string(stored.Value))
			}
			if strings.Join(got, ",") != want {
				t.Fatalf("stored values %q, want %q", got, want)
			}
		}

		must(bus.Put(ctx, wire.BucketWanted, "h1", []byte(`{"agents":{"a":{"state":"up","config":{"env":{"A":{"secret":"db","version":"`+versions[1]+`"}}}}}}`), 0))
		must(f.collect(ctx))
		expectValues("unused,declared,newest")
		_, err = f.records.Update(ctx, "db", store.Origin{}, func(r *record, _ uint64) (bool, error) {
			for i := range r.Versions {
				r.Versions[i].UnusedSince = time.Now().Add(-references.Retention)
			}
			return true, nil
		})
		must(err)
		must(f.collect(ctx))
		expectValues(",declared,newest")

		remove := &runtime.Request[struct{}]{IDs: []string{"db"}}
		if _, err := f.remove(ctx, remove); wire.AsError(err).Code != wire.InUse {
			t.Errorf("removing a secret in use: %v", err)
		}
		must(bus.Put(ctx, wire.BucketWanted, "h1", []byte(`{"agents":{}}`), 0))
		_, err = f.remove(ctx, remove)
		must(err)
		expectValues(",,")
	})
}
