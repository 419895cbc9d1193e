package acceptance

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/client"
	"muster/internal/parallel"
	"muster/internal/testing/banktest"
	"muster/runtime/natstest"
)

// buildCounter builds the function that `muster new function` writes.
func buildCounter(b *testing.B) string {
	create := exec.Command(musterBinary(), "new", "function", "counter")
	create.Dir = b.TempDir()
	if out, err := create.CombinedOutput(); err != nil {
		b.Fatalf("%v: %s", err, out)
	}
	return target{pkg: "functions/counter", dir: filepath.Join(create.Dir, "counter"), flags: []string{"-trimpath"}}.build(b)
}

// startUnsynced starts a nats-server process that does not sync its writes, so that the functions'
// own cost matters most, and one `muster serve`. It returns the URL.
func startUnsynced(b *testing.B) (string, []*program) {
	port := strconv.Itoa(natstest.Ports(b, 1))
	server := newProgram(b)
	config := filepath.Join(b.TempDir(), "nats.conf")
	if err := os.WriteFile(config, fmt.Appendf(nil, "listen: \"127.0.0.1:%s\"\njetstream { store_dir: %q }\n", port, b.TempDir()), 0o600); err != nil {
		b.Fatal(err)
	}
	server.cmd.Path, server.cmd.Args, server.cmd.Env = os.Args[0], []string{"nats-server", "-c", config}, append(server.cmd.Env, natsServerEnv+"=1")
	server.start()
	serve := launch(b, "serve", "--nats", "127.0.0.1:"+port, "--http", "127.0.0.1:0")
	serve.waitReady()
	return "nats://127.0.0.1:" + port, []*program{server, serve}
}

// measureInTurns returns the successful requests per second of 64 callers for each of two requests.
// The two alternate in short turns, so that changes in the machine's speed affect both alike.
func measureInTurns(b *testing.B, nc *nats.Conn, requests [2]benchRequest) (rates [2]float64) {
	const warmUpTurns, turns, turnLength = 4, 24, 250 * time.Millisecond
	var sent [64][2]int
	var done [2]atomic.Int64
	var elapsed [2]time.Duration
	for turn := -warmUpTurns; turn < turns; turn++ {
		i, began := turn&1, time.Now()
		var callers sync.WaitGroup
		for caller := range sent {
			callers.Go(func() {
				for n := &sent[caller][i]; time.Since(began) < turnLength; *n++ {
					ctx, cancel := context.WithTimeout(b.Context(), 5*time.Second)
					if requests[i](ctx, client.Declare(nc), caller, *n) == nil && turn >= 0 {
						done[i].Add(1)
					}
					cancel()
				}
			})
		}
		if callers.Wait(); turn >= 0 {
			elapsed[i] += time.Since(began)
		}
	}
	for i := range rates {
		if rates[i] = float64(done[i].Load()) / elapsed[i].Seconds(); rates[i] == 0 {
			b.Fatal("no request succeeded")
		}
	}
	return rates
}

// BenchmarkCounter compares the counter with declare.set, each served by one process. In each round
// (-benchtime 5x), the setup starts afresh. The metrics are the medians of the counter's requests per
// second, and of its ratio to declare.set.
func BenchmarkCounter(b *testing.B) {
	binary := buildCounter(b)
	for _, setup := range []string{"unsynced", "three-synced"} {
		b.Run(setup, func(b *testing.B) {
			samples := map[string][]float64{}
			for b.Loop() {
				var nc *nats.Conn
				var programs []*program
				if setup == "unsynced" {
					var url string
					url, programs = startUnsynced(b)
					nc, programs = natstest.Connect(b, url), append(programs, startFunction(b, binary, "--nats", url))
				} else {
					var dir string
					nc, programs, dir = startSeparate(b, 3, 1, "function:counter")
					programs = append(programs, startFunction(b, binary, "--context", filepath.Join(dir, "function.counter.json")))
				}
				for _, w := range serverWorkloads[:2] {
					requests := [2]benchRequest{w.request, func(ctx context.Context, _ client.DeclareCalls, caller, _ int) error {
						key := fmt.Sprint("k", caller)
						if w.name == "one" {
							key = "shared"
						}
						_, err := client.Call[struct {
							Value int `json:"value"`
						}](ctx, nc, "counter", "add", key, struct {
							By int `json:"by"`
						}{1})
						return err
					}}
					rates := measureInTurns(b, nc, requests)
					samples[w.name+"/s"] = append(samples[w.name+"/s"], rates[1])
					samples[w.name+"-of-declare"] = append(samples[w.name+"-of-declare"], rates[1]/rates[0])
				}
				nc.Close()
				for _, p := range programs {
					p.signal(syscall.SIGKILL)
					p.waitExit(startLimit)
				}
			}
			for name, values := range samples {
				b.Logf("%s: %.2f", name, values)
				b.ReportMetric(slices.Sorted(slices.Values(values))[len(values)/2], name)
			}
		})
	}
}

// timersOf returns the number of timers that a replica of the function bank knows.
func timersOf(p *program) int {
	_, metrics := p.get("/metrics")
	_, rest, _ := strings.Cut(metrics, "\nmuster_timers{function=\"bank\"} ")
	var n float64
	_, _ = fmt.Sscan(rest, &n) // 0 if it is missing
	return int(n)
}

// BenchmarkTimers sets 100,000 timers (or TIMERS) on three nodes of muster server. It then measures
// how late further timers are, up to the arrival of their events, the median time until each of five
// new replicas is ready, and the peak memory of any replica.
func BenchmarkTimers(b *testing.B) {
	waiting := 100_000
	if n, err := strconv.Atoi(os.Getenv("TIMERS")); err == nil {
		waiting = n
	}
	binary, c := buildProgram(b, "../internal/testing/bank"), startServerCluster(b, 3)
	user, nc, reader := c.login("function:bank"), c.connect(c.login("operator")), c.connect(c.login("reader"))
	replica, began := startFunction(b, binary, "--context", user), time.Now()
	transfer := func(account string, millis int) {
		retry(b, "set a timer", func(ctx context.Context) (*banktest.Account, error) {
			return client.Call[banktest.Account](ctx, nc, "bank", "transfer", account, banktest.Transfer{To: "sink", Amount: 1, Millis: millis})
		})
	}
	_ = parallel.ForEach(waiting, 256, func(i int) error { // the function returns no error
		transfer(fmt.Sprint("a", i%1000), int(24*time.Hour/time.Millisecond))
		return nil
	})
	setRate := float64(waiting) / time.Since(began).Seconds()
	natstest.Eventually(b, time.Hour, "the replica has all timers", func() bool { return timersOf(replica) >= waiting })
	var lateness []time.Duration
	for round := 0; b.Loop(); round++ {
		account := fmt.Sprint("probe", round)
		events, err := reader.SubscribeSync("muster.event.bank." + account)
		if err != nil || reader.Flush() != nil {
			b.Fatal("cannot subscribe")
		}
		due := time.Now().Add(500 * time.Millisecond)
		transfer(account, 500)
		for fired := false; !fired; {
			m, err := events.NextMsg(clusterLimit)
			if err != nil {
				b.Fatal(err)
			}
			fired = string(m.Data) == `{"balance":-1}`
		}
		lateness = append(lateness, time.Since(due))
	}
	cpuSeconds := func(programs ...*program) (sum float64) {
		for _, p := range programs {
			cpu, _ := p.resourceUsage()
			sum += cpu.Seconds()
		}
		return sum
	}
	var seconds, cpu []float64
	peak := peakMemory(replica)
	for range 5 {
		began, cpuBefore := time.Now(), cpuSeconds(c.nodes...)
		fresh := startFunction(b, binary, "--context", user)
		seconds, cpu = append(seconds, time.Since(began).Seconds()), append(cpu, cpuSeconds(c.nodes...)-cpuBefore+cpuSeconds(fresh))
		if n := timersOf(fresh); n < waiting {
			b.Fatalf("a ready replica has %d of %d timers", n, waiting)
		}
		peak = max(peak, peakMemory(fresh))
		fresh.signal(syscall.SIGTERM)
		fresh.waitExit(startLimit)
	}
	b.Logf("seconds to load: %.2f; CPU seconds of the nodes and the replica: %.2f", seconds, cpu)
	b.ReportMetric(slices.Sorted(slices.Values(seconds))[len(seconds)/2], "s-to-load")
	b.ReportMetric(slices.Sorted(slices.Values(cpu))[len(cpu)/2], "cpu-s-to-load")
	b.ReportMetric(setRate, "set/s")
	b.ReportMetric(float64(slices.Max(lateness).Milliseconds()), "max-late-ms")
	b.ReportMetric(peak, "peak-MB")
	b.ReportMetric(peakMemory(c.nodes...), "node-peak-MB")
}
