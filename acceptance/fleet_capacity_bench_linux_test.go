package acceptance

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"muster/edge/hive"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

// BenchmarkCapacity runs 5,000 hives against three synced servers, rolls out a change to all of them,
// and restarts a server meanwhile. It fails if a hive is ever reported as silent, or if a replica
// uses more than 200 MB. Run it with -benchtime 1x.
//
// Each hive is the real daemon with its own connection, but has no hook, so it starts no processes.
func BenchmarkCapacity(b *testing.B) {
	const hives = 5000
	servers := startDeployedCluster(b)
	url := joinURLs(servers)
	replicas := []*program{serveProcess(b, url, "--replicas", "3"), serveProcess(b, url, "--replicas", "3")}
	fleet := &fakeFleet{t: b, nc: natstest.Connect(b, url)}
	declareMany(b, fleet.nc, hives)
	count := func() (f wire.Fleet) {
		fleet.request("declare.fleet", "").mustDecode(b, &f)
		return f
	}
	began := time.Now()
	startHives(b, url, hives)
	natstest.Eventually(b, rolloutLimit, "all hives are in sync", func() bool {
		time.Sleep(time.Second)
		return count().InSync == hives
	})
	b.ReportMetric(time.Since(began).Seconds(), "s/start")

	began = time.Now()
	fleet.startRollout(`"max_off":500,"healthy_for":"5s"`)
	restarted, mostSilent := time.Time{}, 0
	// Keep watching for longer than a report stays fresh, even if the rollout ends sooner.
	for done := false; !done || time.Since(restarted) < 2*wire.ReportStale; time.Sleep(time.Second) {
		s, f := fleet.rolloutOp("status"), count()
		mostSilent = max(mostSilent, s.Silent, f.Silent)
		switch {
		case s.State == wire.RolloutHalted || time.Since(began) > 3*rolloutLimit:
			b.Fatalf("the rollout is %+v", s)
		case restarted.IsZero() && s.Done >= hives/5:
			name := leaderOf(b, fleet.nc, wire.BucketStream(wire.BucketReported))
			leader := servers[slices.IndexFunc(servers, func(s *natsProcess) bool { return s.name == name })]
			leader.signal(syscall.SIGINT)
			leader.waitExit(startLimit)
			leader.boot(b)
			restarted = time.Now()
		case !done && s.State == wire.RolloutDone:
			done = true
			b.ReportMetric(time.Since(began).Seconds(), "s/rollout")
		}
	}
	if b.ReportMetric(float64(mostSilent), "silent"); mostSilent > 0 {
		b.Errorf("up to %d hives were reported as silent", mostSilent)
	}
	replicaMB, serverMB := peakMemory(replicas...), peakMemory(servers[0].program, servers[1].program, servers[2].program)
	b.ReportMetric(serverMB, "MB/server")
	if b.ReportMetric(replicaMB, "MB/replica"); replicaMB > 200 {
		b.Errorf("a replica used %.0f MB", replicaMB)
	}
}

func peakMemory(programs ...*program) (megabytes float64) {
	for _, p := range programs {
		_, peak := p.resourceUsage()
		megabytes = max(megabytes, peak)
	}
	return megabytes
}

// startHives starts n hives in this process, at most a hundred a second.
func startHives(b *testing.B, url string, n int) {
	var running sync.WaitGroup
	b.Cleanup(running.Wait)
	log := slog.New(slog.DiscardHandler)
	for i := range n {
		bus, err := runtime.Connect(runtime.Options{Name: fakeHiveName(i), Dial: runtime.URL(url), Log: log})
		if err != nil {
			b.Fatal(err)
		}
		running.Go(func() {
			hive.Run(b.Context(), hive.Config{Name: fakeHiveName(i), Bus: bus, Log: log})
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			_ = bus.Close(ctx) // the measurement is over
		})
		time.Sleep(10 * time.Millisecond)
	}
}
