package acceptance

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/client"
	"muster/wire"
)

func medianOf(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// timeUntil returns the seconds from the start of action until done is true.
func timeUntil(b *testing.B, action func(), done func() bool) float64 {
	began := time.Now()
	for action(); !done(); time.Sleep(5 * time.Millisecond) {
		if time.Since(began) > 5*time.Minute {
			b.Fatal("no result after 5 minutes")
		}
	}
	return time.Since(began).Seconds()
}

// BenchmarkShip alternates between two ways to copy a 100 MB program to a disk. One is the time
// from declaring an agent until its hive has verified, synced and installed the file. The other is
// GetFile of a NATS object store on the same servers. Run it with -benchtime 7x.
func BenchmarkShip(b *testing.B) {
	for _, nodes := range []int{1, 3} {
		b.Run(fmt.Sprint(nodes, "-nodes"), func(b *testing.B) {
			c := startServerCluster(b, nodes)
			nc := c.connect(c.admin(0))
			c.startHive("h1", "--token", c.asAdmin("user", "add", "hive:h1"))
			program := make([]byte, 100e6)
			_, _ = rand.Read(program) // never fails
			copy(program, "#!/bin/sh\nexec sleep 600\n")
			entry := strings.Replace(c.asAdmin("file", "upload", c.writeFile("program", string(program))), "}", `,"executable":true}`, 1)
			js, _ := jetstream.New(nc) // fails only for invalid options
			objects, err := js.CreateObjectStore(b.Context(), jetstream.ObjectStoreConfig{Bucket: "peer", Replicas: nodes})
			if err == nil {
				ctx, cancel := context.WithTimeout(b.Context(), 5*time.Minute)
				defer cancel()
				_, err = objects.PutBytes(ctx, "program", program)
			}
			if err != nil {
				b.Fatal(err)
			}
			var own, peer, ratios []float64
			for round := 0; b.Loop(); round++ {
				agent := fmt.Sprint("a", round) // each agent has its own cache
				own = append(own, timeUntil(b, func() {
					createAgent(b, nc, "h1", agent, wire.Config(`{"command":["./program"],"files":{"program":`+entry+`}}`))
				}, func() bool { return fileExists(c.path("h1/agents/" + agent + "/program")) }))
				waitHive(b, nc, "h1", isInSync)
				peer = append(peer, timeUntil(b, func() {
					ctx, cancel := context.WithTimeout(b.Context(), time.Minute)
					defer cancel()
					if err := objects.GetFile(ctx, "program", c.path(agent)); err != nil {
						b.Fatal(err)
					}
				}, func() bool { return true }))
				syscall.Sync() // or the next round would pay for writing this file
				ratios = append(ratios, own[round]/peer[round])
			}
			b.Logf("hive %.2f s, object store %.2f s", own, peer)
			b.ReportMetric(medianOf(own), "s/hive")
			b.ReportMetric(medianOf(peer), "s/get")
			b.ReportMetric(medianOf(ratios), "of-get")
		})
	}
}

// BenchmarkShipLargest ships a file of 1 MB and then one of the largest size, and reports how much the
// second adds to each process's peak memory. It then applies the same file again, which must write
// nothing. Run it with -benchtime 1x.
func BenchmarkShipLargest(b *testing.B) { benchmarkShipMemory(b, 0, wire.FileMax) }

// BenchmarkShipDirectory is like BenchmarkShipLargest, for directories up to the largest number of entries.
// It also reports the time until the agent runs again after a crash.
func BenchmarkShipDirectory(b *testing.B) {
	for _, size := range []struct{ files, bytes int64 }{{5_000, 50e6}, {50_000, 500e6}, {195_000, 780e6}} {
		b.Run(fmt.Sprint(size.files, "-files"), func(b *testing.B) { benchmarkShipMemory(b, size.files, size.bytes) })
	}
}

// benchmarkShipMemory ships one file if files is 0, and otherwise a directory.
func benchmarkShipMemory(b *testing.B, files, bytes int64) {
	nc, programs, dir := startSeparate(b, 1, 1, "hive:h1")
	replica, store := programs[1], filepath.Join(dir, "h1")
	hive := launch(b, "hive", "--run", "--name", "h1", "--store", store, "--context", filepath.Join(dir, "hive.h1.json"))
	b.Cleanup(func() { killAgentsIn(store) })
	setLabel(b, nc, "h1", "role", "web")
	document := filepath.Join(dir, "web.yaml")
	if err := os.WriteFile(document, []byte("app: web\nselect: {role: web}\nconfig: {command: [sleep, 6000], files: {data: {from: data}}}\nrollout: {healthy_for: 100ms}\n"), 0o600); err != nil {
		b.Fatal(err)
	}
	// apply returns the peak memory of the command, the replica and the hive, and its own duration.
	apply := func() (megabytes [3]float64, seconds float64) {
		began := time.Now()
		p := launch(b, "apply", "-f", document, "--context", filepath.Join(dir, "operator.operator.json"))
		for p.running() { // the peak in the exit status would include this process's memory from before exec
			if status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.cmd.Process.Pid)); strings.Contains(string(status), "VmHWM:") {
				_, peak, _ := strings.Cut(string(status), "VmHWM:")
				_, _ = fmt.Sscan(peak, &megabytes[0]) // in KB
			}
			time.Sleep(10 * time.Millisecond)
		}
		if p.waitExit(startLimit) != 0 {
			b.Fatal(p.err)
		}
		return [3]float64{megabytes[0] / 1000, peakMemory(replica), peakMemory(hive)}, time.Since(began).Seconds()
	}
	writeData := func(name string, size int64) {
		name = filepath.Join(dir, "data", name)
		_ = os.MkdirAll(filepath.Dir(name), 0o700) // Create reports the error
		f, err := os.Create(name)
		if err == nil {
			defer f.Close()
			_, err = io.CopyN(f, rand.Reader, size)
		}
		if err != nil {
			b.Fatal(err)
		}
	}
	writeData("", 1e6)
	small, _ := apply()
	if files == 0 {
		writeData("", bytes)
	} else if err := os.Remove(filepath.Join(dir, "data")); err != nil {
		b.Fatal(err)
	}
	for i := range files {
		writeData(fmt.Sprintf("node_modules/package-%d/lib/module-%d.js", i/100, i), bytes/files)
	}
	large, seconds := apply()
	for i, name := range []string{"command", "replica", "hive"} {
		b.ReportMetric(large[i]-small[i], "MB/"+name)
	}
	b.ReportMetric(seconds, "s/apply")
	js, _ := jetstream.New((&serverCluster{t: b}).connect(filepath.Join(dir, "function.all.json"))) // fails only for invalid options
	waitConverged(b, js)
	before := lastWrites(b, js)
	if _, seconds = apply(); lastWrites(b, js) != before {
		b.Fatalf("the streams were at %s, and are at %s", before, lastWrites(b, js))
	}
	b.ReportMetric(seconds, "s/unchanged")
	if files > 0 {
		starts := func() int { return strings.Count(hive.err.String(), "agent started") }
		before := starts()
		b.ReportMetric(timeUntil(b, func() { killAgentsIn(store) }, func() bool { return starts() > before }), "s/restart")
		b.ReportMetric(peakMemory(hive)-small[2], "MB/hive")
	}
}

// BenchmarkAppJoin runs an app on 10,000 simulated hives, and measures the time from labelling another
// hive until the app is declared on it. Run it with -benchtime 20x.
func BenchmarkAppJoin(b *testing.B) {
	const hives = 10_000
	url, nc := startLargeFleet(b, hives, hives)
	replica := serveProcess(b, url)
	launch(b, "hive", "--nats", url, "--name", "first", "--on-change", "true")
	setLabel(b, nc, "first", "role", "web")
	applyApp(b, nc, "web", webApp(`{"command":["web"]}`))
	waitApp(b, nc, "web", appIs(wire.AppHealthy, 1, 1))
	isDeclared := func(hive string) func() bool {
		return func() bool {
			ctx, cancel := context.WithTimeout(b.Context(), startLimit)
			defer cancel()
			d, err := client.Declare(nc).View(ctx, hive)
			return err == nil && d.Agents["web"].State == wire.Up
		}
	}
	all := timeUntil(b, func() {
		storeHives(b, nc, wire.BucketLabels, hives, func(int) string { return `{"labels":{"role":"web"}}` })
	}, isDeclared(fmt.Sprintf("h%06d", hives-1)))
	var took []float64
	for b.Loop() {
		time.Sleep(time.Second + time.Duration(len(took))*37*time.Millisecond) // at another phase of the polls each time
		hive := fmt.Sprint("new", len(took))
		took = append(took, timeUntil(b, func() { setLabel(b, nc, hive, "role", "web") }, isDeclared(hive)))
	}
	b.ReportMetric(all, "s/all")
	b.ReportMetric(medianOf(took), "s/median")
	b.ReportMetric(slices.Max(took), "s/slowest")
	b.ReportMetric(peakMemory(replica), "MB/replica")
}
