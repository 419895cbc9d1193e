package secret

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"muster/functions/internal/references"
	"muster/internal/seal"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

type fixture struct {
	*function
	t   *testing.T
	bus *runtime.Bus
}

func withFixture(t *testing.T, test func(*fixture)) {
	natstest.FakeTime(t, func(t *testing.T) {
		log := slog.New(slog.DiscardHandler)
		bus, err := runtime.Connect(runtime.Options{Dial: runtime.URL(natstest.Start(t).URL()), Log: log})
		if err != nil {
			t.Fatal(err)
		}
		defer bus.Close(t.Context())
		f := &fixture{newFunction(Deps{Bus: bus, Log: log}), t, bus}
		time.Sleep(2 * time.Second) // the bus creates the buckets
		test(f)
	})
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) setDB(value string) wire.SecretChanged {
	f.t.Helper()
	reply, err := f.set(f.t.Context(), &runtime.Request[wire.Raw]{IDs: []string{"db"}, Body: wire.Raw(value)})
	f.must(err)
	return reply.(wire.SecretChanged)
}

func (f *fixture) put(bucket, key, format string, args ...any) {
	f.t.Helper()
	f.must(f.bus.Put(f.t.Context(), bucket, key, fmt.Appendf(nil, format, args...), 0))
}

func (f *fixture) findings() []spec.Finding {
	f.t.Helper()
	sum, err := summarize(f.t.Context(), func(ctx context.Context, _ string, query, reply any, _ ...string) error {
		page, err := f.list(ctx, &runtime.Request[wire.SecretQuery]{Body: query.(wire.SecretQuery)})
		*reply.(*wire.Secrets), _ = page.(wire.Secrets)
		return err
	})
	f.must(err)
	return sum.Findings
}

func usingDB(version string) string {
	return fmt.Sprintf(`{"env":{"A":{"secret":"db","version":%q}},"muster_app":{"version":1}}`, version)
}

func TestOutdatedUsers(t *testing.T) {
	withFixture(t, func(f *fixture) {
		old := usingDB(f.setDB("one").Version)
		f.put(wire.BucketApps, "api", `{"good":{"config":%s}}`, old)
		f.put(wire.BucketApps, "web", `{"candidate":{"config":%s}}`, old)
		f.put(wire.BucketApps, "removed", `{"good":{"config":%s},"removed":true}`, old)
		f.put(wire.BucketApps, "failed", `{"candidate":{"config":%s,"failure":"exit status 1"}}`, old)
		f.put(wire.BucketWanted, "h1", `{"agents":{"web":{"state":"up","config":%[1]s},"db":{"state":"up","config":%[1]s},"off":{"state":"offline","config":%[1]s}}}`, old)
		f.put(wire.BucketWanted, "h2", `{"agents":`)
		if found := f.findings(); found != nil {
			f.t.Errorf("with one version: %v", found)
		}
		changed := f.setDB("two")
		if got := fmt.Sprint(changed.Outdated); got != "&{[api web] [h1/db] 0}" || !strings.HasSuffix(changed.Warning, "muster declare restart h1 db") {
			f.t.Errorf("set: %s, %s", got, changed.Warning)
		}

		// Both apps have the new version, but one hive has missed it.
		newest := usingDB(changed.Version)
		for _, app := range []string{"api", "web"} {
			f.put(wire.BucketApps, app, `{"good":{"config":%s},"previous":{"config":%s},"earlier":[{"config":%[2]s}]}`, newest, old)
		}
		f.put(wire.BucketWanted, "h1", `{"agents":{"web":{"state":"up","config":%s},"db":{"state":"up","config":%s}}}`, old, newest)
		const want = "an older version is in use by app web; to roll out the newest, run muster app restart web"
		if found := f.findings(); len(found) != 1 || found[0].Detail != want || found[0].Grade != spec.InProgress {
			f.t.Errorf("status: %v", found)
		}
		f.put(wire.BucketWanted, "h1", `{"agents":{"web":{"state":"up","config":%s}}}`, newest)
		if found := f.findings(); found != nil {
			f.t.Errorf("after the restarts: %v", found)
		}

		for i := range maxUsersListed + 2 {
			f.put(wire.BucketWanted, fmt.Sprint("n", i), `{"agents":{"db":{"state":"up","config":%s}}}`, old)
		}
		if again := f.setDB("two"); len(again.Outdated.Agents) != maxUsersListed || !strings.Contains(again.Warning, "and 2 more") {
			f.t.Errorf("many users: %+v", again)
		}
	})
}

// A hive that rejects a config keeps running the one before.
func TestCollectionKeepsWhatAHiveRuns(t *testing.T) {
	withFixture(t, func(f *fixture) {
		old := f.setDB("one").Version
		newest := usingDB(f.setDB("two").Version)
		for _, config := range []string{usingDB(old), newest, newest} {
			f.put(wire.BucketWanted, "h1", `{"agents":{"db":{"state":"up","config":%s}}}`, config)
		}
		survivesWith := func(running string) bool {
			f.put(wire.BucketReported, "h1", `{"agents":{"db":{"state":"up","config_hash":%q},"unknown":{"config_hash":"0"}}}`, wire.Config(running).Hash())
			_, err := f.records.Update(f.t.Context(), "db", store.Origin{}, func(r *record, _ uint64) (bool, error) {
				r.Versions[0].UnusedSince = time.Now().Add(-references.Retention)
				return true, nil
			})
			f.must(err)
			f.must(f.collect(f.t.Context()))
			stored, err := store.Read(f.t.Context(), f.bucket, seal.ClearKey("db", old))
			f.must(err)
			return !stored.Absent()
		}
		if !survivesWith(usingDB(old)) {
			f.t.Fatal("the running version was collected")
		}
		if survivesWith(newest) {
			f.t.Error("the unused version was kept")
		}
	})
}
