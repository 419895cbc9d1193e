package acceptance

import (
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// TestRandomFaults injects random, overlapping faults into a whole deployment. Replicas, hives and
// sleds are killed, frozen and partitioned. The NATS server is killed or frozen, runs out of
// storage, or loses its most recent writes. A sled loses its store. Throughout, clients send
// requests and retry old ones at arbitrary later times.
//
// After each round of faults the test heals everything, and checks that the stored and running
// state agrees with the replies that the clients received.
//
// RAPID_SEED selects the sequence of faults. By default the seed is random, and is logged. SOAK=1h
// repeats rounds for an hour.
func TestRandomFaults(t *testing.T) {
	tier.Slow(t)
	soak := soakDuration(t)
	seed, err := strconv.ParseUint(os.Getenv("RAPID_SEED"), 10, 64)
	if err != nil {
		seed = rand.Uint64()
	}
	t.Logf("RAPID_SEED=%d", seed)
	d := startRandomFaultTest(t, seed)
	for n, end := 0, time.Now().Add(soak); !d.failed() && (n == 0 || time.Now().Before(end)); n++ {
		for range stepsPerRound {
			d.injectRandomFault()
			if d.failed() {
				break
			}
		}
		d.healAll()
		if !d.failed() {
			d.verify()
		}
	}
	d.stopWorkloads()
	t.Logf("%d steps, %d rounds; %d requests, %d of them retries; %d lookups, %d of them stale; %d racks joined",
		d.steps, d.rounds, d.requests.Load(), d.repeated.Load(), d.lookups.Load(), d.stale.Load(), d.joined)
}

// stepsPerRound is the number of random steps in a round. Without SOAK there is one round.
const stepsPerRound = 12

// randomFaultTest is the state of TestRandomFaults: one NATS server, the Muster processes, and the
// client workloads. The files soak_random_*_test.go hold the faults, the workloads and the
// checks.
type randomFaultTest struct {
	t           *testing.T
	random      *rand.Rand // selects faults and seeds the workloads; never used concurrently
	server      *natsProcess
	callerProxy *natstest.Proxy // between nc and the server
	nc          *nats.Conn      // shared by all workloads
	actors      []*actor        // the server is first
	hives       []*scriptedHive
	rack        *rackWorkload

	operators []*operator
	backends  []*leasedBackend

	stop      chan struct{}
	stopOnce  sync.Once
	wg        sync.WaitGroup
	writeLock sync.RWMutex // read-locked by workloads that write; locked by verify
	broken    atomic.Bool  // an invariant has been violated

	mu     sync.Mutex
	losses []window // periods whose acknowledged writes the server may have lost

	// Counters for the final log line.
	steps, rounds, joined                        int
	requests, repeated, lookups, stale, rejected atomic.Int64
}

func startRandomFaultTest(t *testing.T, seed uint64) *randomFaultTest {
	t.Helper()
	d := &randomFaultTest{t: t, random: rand.New(rand.NewPCG(seed, 1)), server: startServers(t, 1)[0], stop: make(chan struct{})}
	d.callerProxy = natstest.StartProxy(t, d.server.url)
	d.nc = natstest.Connect(t, d.callerProxy.URL(), nats.PingInterval(time.Second), nats.ReconnectWait(100*time.Millisecond))
	d.actors = append(d.actors, &actor{name: "server", test: d, program: d.server.program, launch: func(*actor) *program {
		d.server.boot(t)
		return d.server.program
	}})
	for _, name := range []string{"replica 1", "replica 2"} {
		d.addActor(name, func(a *actor) *program {
			return launch(t, "serve", "--nats", a.proxy.URL(), "--http", "127.0.0.1:0")
		})
	}
	for _, name := range []string{"h1", "h2"} {
		d.hives = append(d.hives, startScriptedHive(d, name))
	}
	d.rack = newRackWorkload(d)
	t.Cleanup(d.stopWorkloads)
	d.waitRecovered()
	for i, hive := range []string{"h1", "h2", "h3"} { // h3 is declared but has no hive process
		d.operators = append(d.operators, d.startOperator(i, hive))
	}
	for _, name := range []string{"w1", "w2"} {
		d.backends = append(d.backends, d.startBackend(name))
	}
	d.rack.start()
	return d
}

// addActor starts a process that faults can target, with its own proxy to the server.
func (d *randomFaultTest) addActor(name string, launch func(*actor) *program) *actor {
	a := &actor{name: name, test: d, proxy: natstest.StartProxy(d.t, d.server.url), launch: launch}
	a.program = launch(a)
	d.actors = append(d.actors, a)
	return a
}

// loop calls f with 0, 1, … on a new goroutine, pausing between calls, until the workloads are
// stopped.
func (d *randomFaultTest) loop(pause time.Duration, f func(n int)) {
	d.wg.Go(func() {
		for n := 0; ; n++ {
			f(n)
			select {
			case <-d.stop:
				return
			case <-time.After(pause):
			}
		}
	})
}

// writeLoop is loop for workloads that change state. They are suspended while verify runs.
func (d *randomFaultTest) writeLoop(pause time.Duration, f func(n int)) {
	d.loop(pause, func(n int) {
		d.writeLock.RLock()
		defer d.writeLock.RUnlock()
		f(n)
	})
}

// stopWorkloads stops all workloads and waits for them. It is idempotent.
func (d *randomFaultTest) stopWorkloads() {
	d.stopOnce.Do(func() { close(d.stop) })
	d.wg.Wait()
}

// reportViolation fails the test because an invariant was violated.
func (d *randomFaultTest) reportViolation(format string, args ...any) {
	d.t.Helper()
	if !d.broken.Swap(true) { // later violations usually follow from the first
		d.t.Errorf(format, args...)
	}
}

func (d *randomFaultTest) failed() bool { return d.broken.Load() || d.t.Failed() }

// lostSince reports whether the server may have lost a write that it acknowledged at or after the
// given time.
func (d *randomFaultTest) lostSince(at time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, w := range d.losses {
		if w.ended.After(at) {
			return true
		}
	}
	return false
}
