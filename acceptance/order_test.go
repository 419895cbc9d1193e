//go:build faults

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

	"muster/runtime/natstest"
)

// TestInAnyOrder lets everything happen to the whole product, in an order that is drawn: replicas, hives, sleds and their
// server are killed, frozen and woken, cut off and have no room, the server comes back without its last seconds, a sled
// without its store, several of it at once, while requests come, and come again at any later moment. In the calm between,
// all that was answered, is stored and runs is held against what was acknowledged and was there to be seen.
//
// RAPID_SEED says which order; without it there is another one each time, which the log names. With SOAK=1h in the
// environment it goes on for an hour.
func TestInAnyOrder(t *testing.T) {
	soak := soaks(t)
	seed, err := strconv.ParseUint(os.Getenv("RAPID_SEED"), 10, 64)
	if err != nil {
		seed = rand.Uint64()
	}
	t.Logf("the order of RAPID_SEED=%d", seed)
	d := startDisorder(t, seed)
	for n, end := 0, time.Now().Add(soak); !d.failed() && (n == 0 || time.Now().Before(end)); n++ {
		for range stepsToCalm {
			d.step()
			if d.failed() {
				break
			}
		}
		d.calm()
		if !d.failed() {
			d.judge()
		}
	}
	d.end()
	t.Logf("%d steps, %d calms; %d requests, %d of them again; %d lookups, %d of them stale; %d racks joined",
		d.steps, d.calms, d.asked.Load(), d.repeated.Load(), d.looked.Load(), d.stale.Load(), d.joined)
}

// stepsToCalm is the number of faults in a round. Without SOAK there is one round.
const stepsToCalm = 12

// disorder is the product on one server, all who use it, and what happens to them.
type disorder struct {
	t      *testing.T
	draw   *rand.Rand // only for what happens, so that the seed says it
	server *natsProcess
	line   *natstest.Proxy // of the callers
	nc     *nats.Conn      // theirs
	cast   []*actor
	hives  []*ranHive
	rack   *ranRack

	operators []*operator
	tenants   []*tenant

	stop   chan struct{}
	ended  sync.Once
	wg     sync.WaitGroup
	quiet  sync.RWMutex // held while nobody may change anything: who does holds it for reading
	broken atomic.Bool

	mu     sync.Mutex
	losses []window // what was acknowledged in between may be gone from the server

	steps, calms, joined                    int
	asked, repeated, looked, stale, refused atomic.Int64
}

func startDisorder(t *testing.T, seed uint64) *disorder {
	t.Helper()
	d := &disorder{t: t, draw: rand.New(rand.NewPCG(seed, 1)), server: startServers(t, 1)[0], stop: make(chan struct{})}
	d.line = natstest.StartProxy(t, d.server.url)
	d.nc = natstest.Connect(t, d.line.URL(), nats.PingInterval(time.Second), nats.ReconnectWait(100*time.Millisecond))
	d.cast = append(d.cast, &actor{name: "server", d: d, program: d.server.program, launch: func(*actor) *program {
		d.server.up(t)
		return d.server.program
	}})
	for _, name := range []string{"replica 1", "replica 2"} {
		d.join(name, func(a *actor) *program {
			return launch(t, "serve", "--nats", a.line.URL(), "--http", "127.0.0.1:0")
		})
	}
	for _, name := range []string{"h1", "h2"} {
		d.hives = append(d.hives, startRanHive(d, name))
	}
	d.rack = startRanRack(d)
	t.Cleanup(d.end)
	d.settle()
	for i, hive := range []string{"h1", "h2", "h3"} { // nobody carries the last one out
		d.operators = append(d.operators, d.begin(i, hive))
	}
	for _, name := range []string{"w1", "w2"} {
		d.tenants = append(d.tenants, d.rent(name))
	}
	d.rack.begin()
	return d
}

// join brings an actor in, on a line of its own.
func (d *disorder) join(name string, launch func(*actor) *program) *actor {
	a := &actor{name: name, d: d, line: natstest.StartProxy(d.t, d.server.url), launch: launch}
	a.program = launch(a)
	d.cast = append(d.cast, a)
	return a
}

// each calls f with 0, 1, … until all ends.
func (d *disorder) each(pause time.Duration, f func(n int)) {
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

// changes is each for those who wait while there is to be quiet.
func (d *disorder) changes(pause time.Duration, f func(n int)) {
	d.each(pause, func(n int) {
		d.quiet.RLock()
		defer d.quiet.RUnlock()
		f(n)
	})
}

// end has nobody ask any more. It may be called twice.
func (d *disorder) end() {
	d.ended.Do(func() { close(d.stop) })
	d.wg.Wait()
}

// wrong says what must not be.
func (d *disorder) wrong(format string, args ...any) {
	d.t.Helper()
	if !d.broken.Swap(true) { // what follows from it says less
		d.t.Errorf(format, args...)
	}
}

func (d *disorder) failed() bool { return d.broken.Load() || d.t.Failed() }

// lostSince tells whether the server has forgotten anything that it acknowledged at that time or later.
func (d *disorder) lostSince(at time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, w := range d.losses {
		if w.ended.After(at) {
			return true
		}
	}
	return false
}
