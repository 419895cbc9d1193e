package acceptance

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime/natstest"
	"muster/wire"
)

// startLargeFleet starts a NATS server and stores the declarations of `stored` hives, each with 10
// uniquely named agents. The first `reporting` hives publish reports at the rate of real hives, and
// one in a hundred of those is out of sync. No replica is left running.
func startLargeFleet(b *testing.B, stored, reporting int) (url string, nc *nats.Conn) {
	url = natstest.Start(b).URL()
	serveProcess(b, url).killAndCheckLog() // only needed to create the buckets
	nc = natstest.Connect(b, url)
	agents := func(hive int, extraFields string) string {
		var all []string
		for a := range 10 {
			all = append(all, fmt.Sprintf(`"agent-%d-%d":{"state":"up"%s}`, a, hive, extraFields))
		}
		return `"agents":{` + strings.Join(all, ",") + `}`
	}
	storeHives(b, nc, wire.BucketWanted, stored, func(i int) string { return "{" + agents(i, "") + "}" })
	report := func(i int) string {
		now, fault := time.Now().UTC().Format(time.RFC3339Nano), ""
		if i%100 == 0 {
			fault = "exit status 1: no space left on device"
		}
		return fmt.Sprintf(`{"wanted_revision":%d,"reported_at":%q,%s}`, i+1, now,
			agents(i, fmt.Sprintf(`,"error":%q,"observed_at":%q,"restarts":0,"since":"2026-01-01T00:00:00Z"`, fault, now)))
	}
	storeHives(b, nc, wire.BucketReported, reporting, report)
	var hives sync.WaitGroup
	b.Cleanup(hives.Wait)
	hives.Go(func() {
		for i, began := 0, time.Now(); b.Context().Err() == nil; i++ {
			time.Sleep(time.Until(began.Add(time.Duration(i) * wire.ReportEvery / time.Duration(reporting))))
			// If publishing keeps failing, the hive counts as silent and the benchmark fails.
			_ = nc.Publish(wire.KeySubject(wire.BucketReported, fmt.Sprintf("h%06d", i%reporting)), []byte(report(i%reporting)))
		}
	})
	return url, nc
}

// resourceUsage returns the process's CPU time and peak resident memory.
func (p *program) resourceUsage() (cpu time.Duration, megabytes float64) {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", p.cmd.Process.Pid))
	for _, file := range threads {
		var ns time.Duration
		text, _ := os.ReadFile(file)
		_, _ = fmt.Sscan(string(text), &ns) // the thread may have exited
		cpu += ns
	}
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.cmd.Process.Pid))
	_, peak, _ := strings.Cut(string(status), "VmHWM:")
	if _, err := fmt.Sscan(peak, &megabytes); err != nil {
		p.t.Fatal(err)
	}
	return cpu, megabytes / 1000
}

// BenchmarkFleet measures listing hives and `muster status` with 100,000 hives, of which 10,000
// report. Run it with -benchtime 1x.
func BenchmarkFleet(b *testing.B) {
	url, nc := startLargeFleet(b, 100_000, 10_000)
	began := time.Now()
	replica := serveProcess(b, url)
	for _, unit := range []string{"s/start+list", "s/list"} {
		hives := 0
		for page := (wire.Hives{}); hives == 0 || page.Next != ""; hives += len(page.Hives) {
			a, err := tryRequest(nc, time.Minute, "muster.declare.list", fmt.Sprintf(`{"after":%q}`, page.Next), wire.HeaderTimeout, "60s")
			if err != nil {
				b.Fatal(err)
			}
			a.mustDecode(b, &page)
		}
		if b.ReportMetric(time.Since(began).Seconds(), unit); hives != 100_000 {
			b.Fatalf("%d hives are listed", hives)
		}
		began = time.Now()
	}
	cpu, _ := replica.resourceUsage()
	b.ReportMetric(cpu.Seconds(), "cpu-s/start+lists")
	time.Sleep(wire.ReportEvery) // so that every report has changed before the first status
	var took []float64
	for range 9 {
		began := time.Now()
		p := launch(b, "status", "--nats", url)
		<-p.exited
		if took = append(took, float64(time.Since(began).Milliseconds())); !strings.Contains(p.out.String(), "90000 silent, 100 out of sync, 9900 in sync") {
			b.Fatal(p.out)
		}
	}
	b.ReportMetric(took[0], "ms/first-status")
	b.ReportMetric(slices.Sorted(slices.Values(took))[len(took)/2], "ms/status")
	after, peak := replica.resourceUsage()
	b.ReportMetric((after - cpu).Seconds(), "cpu-s/statuses")
	b.ReportMetric(peak, "MB/replica")
}

// BenchmarkBoardHives measures the median time and the size of the board's pages of hives, with 10,000
// reporting and labelled hives. No page comes from the board's cache. Run it with -benchtime 1x.
func BenchmarkBoardHives(b *testing.B) {
	url, nc := startLargeFleet(b, 10_000, 10_000)
	storeHives(b, nc, wire.BucketLabels, 10_000, func(i int) string { return fmt.Sprintf(`{"labels":{"role":"web","zone":"z%d"}}`, i%10) })
	replica := serveProcess(b, url, "--board", "127.0.0.1:0")
	replica.waitBoardText("<b>9900</b> in sync")
	for _, page := range []struct{ unit, path, text string }{
		{"list", "/hives", "10000 in total"},
		{"by-name", "/hives?name=H0099", "100 found"},
		{"by-label", "/hives?label=zone%3Dz7", "1000 found"},
		{"hive", "/hives/h009999", "zone=z9"},
	} {
		var took []float64
		for range 9 {
			time.Sleep(time.Second) // the cached page expires
			began := time.Now()
			_, body := fetch(b, replica.boardURL()+page.path)
			if took = append(took, time.Since(began).Seconds()*1000); !strings.Contains(body, page.text) {
				b.Fatal(body)
			}
			b.ReportMetric(float64(len(body))/1000, "KB/"+page.unit)
		}
		b.ReportMetric(slices.Sorted(slices.Values(took))[len(took)/2], "ms/"+page.unit)
	}
}

// BenchmarkBoard measures the CPU use of a replica that serves the board for 10,000 reporting
// hives: for 30 s with one viewer, then for 30 s with none. Run it with -benchtime 1x.
func BenchmarkBoard(b *testing.B) {
	url, _ := startLargeFleet(b, 10_000, 10_000)
	replica := serveProcess(b, url, "--board", "127.0.0.1:0")
	replica.waitBoardText("<b>9900</b> in sync")
	measure := func(unit string, do func(context.Context)) {
		const span = 30 * time.Second
		ctx, cancel := context.WithTimeout(b.Context(), span)
		defer cancel()
		before, _ := replica.resourceUsage()
		do(ctx)
		after, _ := replica.resourceUsage()
		b.ReportMetric(100*float64(after-before)/float64(span), unit)
	}
	measure("%core/watched", func(ctx context.Context) {
		var sent int64 // before compression
		for _, path := range []string{"/", "/assets/board.css", "/assets/board.js", "/assets/idiomorph.min.js", "/assets/icon.svg", "/events"} {
			request, _ := http.NewRequestWithContext(ctx, http.MethodGet, replica.boardURL()+path, nil)
			r, err := http.DefaultClient.Do(request)
			if err != nil {
				b.Fatal(err)
			}
			n, _ := io.Copy(io.Discard, r.Body) // /events streams until ctx ends
			r.Body.Close()
			sent += n
		}
		b.ReportMetric(float64(sent)/1000, "KB/viewer")
	})
	measure("%core/unwatched", func(ctx context.Context) { <-ctx.Done() })
}
