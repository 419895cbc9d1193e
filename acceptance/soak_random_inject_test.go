package acceptance

import (
	"context"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/natstest"
	"muster/wire"
)

// actor is a process that TestRandomFaults injects faults into: the NATS server, a replica, a hive or
// a sled.
type actor struct {
	*program
	name   string
	test   *randomFaultTest
	proxy  *natstest.Proxy       // between the process and the server; nil for the server itself
	launch func(*actor) *program // starts or restarts the process

	dead, frozen, partitioned bool
}

func (a *actor) healthy() bool { return !a.dead && !a.frozen && !a.partitioned }

// injectRandomFault picks a random actor, injects a fault into it or heals it, and pauses. It
// always draws three numbers, so the sequence depends only on the seed and not on timing.
func (d *randomFaultTest) injectRandomFault() {
	a, choice, pause := d.actors[d.random.IntN(len(d.actors))], d.random.IntN(12), d.random.IntN(2000)
	d.steps++
	switch {
	case !a.healthy() && choice < 8: // most faults end soon
		a.heal()
	case !a.healthy():
	case a.proxy == nil && choice < 3:
		d.server.loseRecentWrites(d, time.Duration(200+pause)*time.Millisecond)
	case a.proxy == nil && choice < 5:
		d.fillBucket([]string{wire.BucketWanted, wire.BucketBackends, wire.BucketRacks}[pause%3], time.Duration(pause)*time.Millisecond)
	case a.proxy != nil && a.proxy != d.callerProxy && choice < 3:
		a.partitioned = true
		a.proxy.Blackhole(true)
		d.t.Logf("%s is partitioned", a.name)
	case choice < 8:
		a.frozen = true
		a.freeze()
		d.t.Logf("%s is frozen", a.name)
	case choice == 11 && a.proxy != nil && d.rack.sledFor(a) != nil:
		d.rack.sledFor(a).loseStore(d)
	default:
		a.kill()
	}
	<-time.After(time.Duration(100+pause) * time.Millisecond)
}

func (a *actor) kill() {
	a.test.t.Helper()
	a.dead, a.frozen = true, false
	a.signal(syscall.SIGKILL)
	a.waitExit(startLimit)
	a.test.t.Logf("%s is killed", a.name)
}

// heal ends all of the actor's faults: it restarts, resumes and reconnects the process as needed.
func (a *actor) heal() {
	a.test.t.Helper()
	if a.healthy() {
		return
	}
	if a.dead {
		a.program = a.launch(a)
	}
	if a.frozen {
		a.signal(syscall.SIGCONT)
	}
	if a.partitioned {
		a.proxy.Blackhole(false)
	}
	a.dead, a.frozen, a.partitioned = false, false, false
	a.test.t.Logf("%s is healthy again", a.name)
}

// loseRecentWrites simulates a power failure that loses unsynced writes. It copies the server's
// store, lets the server run for duration, kills it, and restarts it from the copy.
func (s *natsProcess) loseRecentWrites(d *randomFaultTest, duration time.Duration) {
	t := d.t
	t.Helper()
	store, snapshot := filepath.Dir(s.conf), filepath.Join(t.TempDir(), "old")
	s.freeze()
	from := time.Now()
	err := os.CopyFS(snapshot, os.DirFS(store))
	s.signal(syscall.SIGCONT)
	if err != nil {
		t.Fatal(err)
	}
	<-time.After(duration)
	s.kill()
	d.mu.Lock()
	d.losses = append(d.losses, window{from, time.Now()})
	d.mu.Unlock()
	if err := os.RemoveAll(store); err != nil {
		t.Fatal(err)
	}
	if err := os.CopyFS(store, os.DirFS(snapshot)); err != nil {
		t.Fatal(err)
	}
	if err := os.RemoveAll(snapshot); err != nil {
		t.Fatal(err)
	}
	d.actors[0].program = d.actors[0].launch(d.actors[0])
	t.Logf("the server has lost its last %v", time.Since(from).Round(time.Millisecond))
}

// fillBucket makes a bucket reject writes for duration, by lowering its size limit to its current
// size.
func (d *randomFaultTest) fillBucket(bucket string, duration time.Duration) {
	js, err := jetstream.New(d.nc)
	if err != nil {
		d.t.Fatal(err)
	}
	setFull := func(full bool) bool {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		s, err := js.Stream(ctx, wire.BucketStream(bucket))
		if err != nil {
			return false
		}
		config := s.CachedInfo().Config
		config.MaxBytes = -1
		if full {
			config.MaxBytes = int64(max(s.CachedInfo().State.Bytes, 1))
		}
		_, err = js.UpdateStream(ctx, config)
		return err == nil
	}
	// The update can time out while the server is starting and still take effect, so the limit is
	// removed in either case.
	if setFull(true) {
		d.t.Logf("%s is full", bucket)
		<-time.After(duration)
	}
	natstest.Eventually(d.t, recoveryLimit, bucket+" accepts writes again", func() bool { return setFull(false) })
}
