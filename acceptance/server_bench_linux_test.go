package acceptance

import (
	"context"
	"flag"
	"fmt"
	"os"
	"regexp"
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
	"muster/wire"
)

// BenchmarkServer compares `muster server` with separate nats-server and `muster serve` processes
// that also have TLS, users and synced writes. In each round (-benchtime 5x), every setup starts
// afresh and runs alone. The metrics are medians: requests per second, and the ratio of `muster
// server` to each separate setup.
func BenchmarkServer(b *testing.B) {
	for _, size := range []int{1, 3} {
		b.Run(fmt.Sprint("nodes=", size), func(b *testing.B) {
			replicaCounts := slices.Compact([]int{0, 1, size}) // 0 stands for muster server
			rates := map[string][]float64{}
			for b.Loop() {
				for _, replicas := range replicaCounts {
					nc, programs := startBenchSetup(b, size, replicas)
					for _, w := range serverWorkloads {
						key := fmt.Sprint(w.name, replicas)
						rates[key] = append(rates[key], measureRate(b, nc, w.request))
					}
					nc.Close()
					for _, p := range programs {
						p.signal(syscall.SIGKILL)
						p.waitExit(startLimit)
					}
				}
			}
			for _, w := range serverWorkloads {
				median := func(replicas int) float64 {
					sorted := slices.Sorted(slices.Values(rates[fmt.Sprint(w.name, replicas)]))
					return sorted[len(sorted)/2]
				}
				b.ReportMetric(median(0), w.name+"/s")
				for _, replicas := range replicaCounts[1:] {
					b.ReportMetric(median(0)/median(replicas), fmt.Sprintf("%s-of-%d-serve", w.name, replicas))
				}
			}
		})
	}
}

// BenchmarkIdle measures what a node and a hive with one agent cost while nothing changes. On three
// nodes, the metrics are the means of the nodes.
func BenchmarkIdle(b *testing.B) {
	for _, size := range []int{1, 3} {
		b.Run(fmt.Sprint("nodes=", size), func(b *testing.B) {
			c := startServerCluster(b, size)
			hive, nc := c.startHive("h1", "--token", c.asAdmin("user", "add", "hive:h1")), c.connect(c.login("operator"))
			createAgent(b, nc, "h1", "a", `{"command":["sleep","3600"]}`)
			waitHive(b, nc, "h1", isInSync)
			<-time.After(10 * time.Second) // the work of starting has ended
			for b.Loop() {
				use, sum := cpuUse(b, append([]*program{hive}, c.nodes...)...), 0.0
				for _, node := range use[1:] {
					sum += node
				}
				b.ReportMetric(use[0], "hive-%core")
				b.ReportMetric(sum/float64(size), "node-%core")
			}
			b.ReportMetric(peakMemory(hive), "hive-MB")
			b.ReportMetric(peakMemory(c.nodes...), "node-MB")
		})
	}
}

var baseline = flag.String("baseline", "", "the muster binary with which BenchmarkServerBuilds compares this build, and that BenchmarkRestore measures")

// BenchmarkServerBuilds compares this build of `muster server` with another.
// The two take turns to go first. The metrics are the median ratios of requests per second within a round.
func BenchmarkServerBuilds(b *testing.B) {
	binaries := []string{"", *baseline}
	if binaries[1] == "" {
		b.Skip("it needs -baseline")
	}
	for _, size := range []int{1, 3} {
		b.Run(fmt.Sprint("nodes=", size), func(b *testing.B) {
			ratios := map[string][]float64{}
			for round := 0; b.Loop(); round++ {
				rates := [2]map[string]float64{{}, {}}
				for _, i := range []int{round % 2, 1 - round%2} {
					c := newServerCluster(b, size, nodePorts(b))
					c.binary = binaries[i]
					c.startAll()
					nc := c.connect(c.login("operator"))
					for _, w := range serverWorkloads {
						rates[i][w.name] = measureRate(b, nc, w.request)
					}
					nc.Close()
					c.stopAll(syscall.SIGKILL)
				}
				for name, rate := range rates[0] {
					ratios[name] = append(ratios[name], rate/rates[1][name])
				}
			}
			for name, all := range ratios {
				b.ReportMetric(slices.Sorted(slices.Values(all))[len(all)/2], name+"-of-baseline")
			}
		})
	}
}

// benchRequest sends a caller's nth request.
type benchRequest func(ctx context.Context, declare client.DeclareCalls, caller, n int) error

func setState(ctx context.Context, declare client.DeclareCalls, hive, agent string, n int) error {
	_, err := declare.Set(ctx, hive, agent, wire.Set{State: []wire.State{wire.Up, wire.Paused}[n%2], Reply: wire.ReplyBrief})
	return err
}

var serverWorkloads = []struct {
	name    string
	request benchRequest
}{
	{"own", func(ctx context.Context, d client.DeclareCalls, caller, n int) error {
		return setState(ctx, d, fmt.Sprint("h", caller), "a", n)
	}},
	{"one", func(ctx context.Context, d client.DeclareCalls, caller, n int) error {
		return setState(ctx, d, "shared", fmt.Sprint("a", caller), n)
	}},
	{"reads", func(ctx context.Context, d client.DeclareCalls, caller, _ int) error {
		_, err := d.View(ctx, fmt.Sprint("h", caller))
		return err
	}},
}

// measureRate returns the successful requests per second of 64 callers, after a warm-up.
func measureRate(b *testing.B, nc *nats.Conn, request benchRequest) float64 {
	const warmUp, duration = 1500 * time.Millisecond, 2 * time.Second
	var done atomic.Int64
	var stop atomic.Bool
	var callers sync.WaitGroup
	for caller := range 64 {
		callers.Go(func() {
			for n := 0; !stop.Load(); n++ {
				ctx, cancel := context.WithTimeout(b.Context(), 5*time.Second)
				if request(ctx, client.Declare(nc), caller, n) == nil {
					done.Add(1)
				}
				cancel()
			}
		})
	}
	<-time.After(warmUp)
	before := done.Load()
	<-time.After(duration)
	count := done.Load() - before
	stop.Store(true)
	callers.Wait()
	if count == 0 {
		b.Fatal("no request succeeded")
	}
	return float64(count) / duration.Seconds()
}

var clusterBlock = regexp.MustCompile(`(?ms)^cluster \{.*?^\}`)

// startBenchSetup starts `muster server` if replicas is 0, and otherwise the servers of
// deploy/nats/cluster.conf with that many `muster serve` processes. It returns an operator's
// connection.
func startBenchSetup(b *testing.B, size, replicas int) (*nats.Conn, []*program) {
	if replicas == 0 {
		c := startServerCluster(b, size)
		return c.connect(c.login("operator")), c.nodes
	}
	nc, programs, _ := startSeparate(b, size, replicas)
	return nc, programs
}

// startSeparate starts separate nats-server and `muster serve` processes. It also returns the
// directory of the contexts, which has one for each of roles.
func startSeparate(b *testing.B, size, replicas int, roles ...string) (*nats.Conn, []*program, string) {
	port := nodePorts(b)
	c := newServerCluster(b, size, port)
	c.must("certs", c.path("tls"))
	c.must("perms", "--out", c.dir, "--url", "tls://"+strings.Join(c.hosts, ",tls://"), "--tlsca", c.path("tls/ca.crt"))
	for _, role := range roles {
		c.must("perms", "--out", c.dir, "--role", role)
	}
	conf, err := os.ReadFile("../deploy/nats/cluster.conf")
	if err != nil {
		b.Fatal(err)
	}
	if size == 1 {
		conf = clusterBlock.ReplaceAll(conf, nil)
	}
	var programs []*program
	for i, host := range c.hosts {
		text := strings.NewReplacer(
			"$NODE", fmt.Sprint("n", i), "$LISTEN", strconv.Quote(host), "$ROUTE", fmt.Sprintf(`"127.0.0.1:%d"`, port+2000+i),
			"$STORE", strconv.Quote(c.store(i)), `"tls/`, `"`+c.path("tls")+"/", ":623", fmt.Sprint(":", (port+2000)/10),
		).Replace(string(conf))
		p := newProgram(b)
		p.cmd.Path, p.cmd.Args = os.Args[0], []string{"nats-server", "-c", c.writeFile(fmt.Sprint(i, ".conf"), text)}
		p.cmd.Env = append(p.cmd.Env, natsServerEnv+"=1")
		p.start()
		programs = append(programs, p)
	}
	for range replicas {
		p := launch(b, "serve", "--context", c.path("function.all.json"), "--replicas", strconv.Itoa(size), "--max-file-store", "10GB", "--http", "127.0.0.1:0")
		p.waitReady()
		programs = append(programs, p)
	}
	return c.connect(c.path("operator.operator.json")), programs, c.dir
}
