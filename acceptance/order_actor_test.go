//go:build faults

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

// actor is a process to which something happens.
type actor struct {
	*program
	name   string
	d      *disorder
	line   *natstest.Proxy // to the server; nil for the server itself
	launch func(*actor) *program

	dead, frozen, cut bool
}

func (a *actor) well() bool { return !a.dead && !a.frozen && !a.cut }

// step has one thing happen, and lets a moment go by. What it draws does not depend on how long anything takes.
func (d *disorder) step() {
	a, what, pause := d.cast[d.draw.IntN(len(d.cast))], d.draw.IntN(12), d.draw.IntN(2000)
	d.steps++
	switch {
	case !a.well() && what < 8: // most of it ends before long
		a.heal()
	case !a.well():
	case a.line == nil && what < 3:
		d.server.losesSeconds(d, time.Duration(200+pause)*time.Millisecond)
	case a.line == nil && what < 5:
		d.full([]string{wire.BucketWanted, wire.BucketBackends, wire.BucketRacks}[pause%3], time.Duration(pause)*time.Millisecond)
	case a.line != nil && a.line != d.line && what < 3:
		a.cut = true
		a.line.Blackhole(true)
		d.t.Logf("%s is cut off", a.name)
	case what < 8:
		a.frozen = true
		a.stop()
		d.t.Logf("%s is frozen", a.name)
	case what == 11 && a.line != nil && d.rack.of(a) != nil:
		d.rack.of(a).loses(d)
	default:
		a.kill()
	}
	<-time.After(time.Duration(100+pause) * time.Millisecond)
}

func (a *actor) kill() {
	a.d.t.Helper()
	a.dead, a.frozen = true, false
	a.signal(syscall.SIGKILL)
	a.waitExit(startLimit)
	a.d.t.Logf("%s is killed", a.name)
}

// heal has the actor be well again.
func (a *actor) heal() {
	a.d.t.Helper()
	if a.well() {
		return
	}
	if a.dead {
		a.program = a.launch(a)
	}
	if a.frozen {
		a.signal(syscall.SIGCONT)
	}
	if a.cut {
		a.line.Blackhole(false)
	}
	a.dead, a.frozen, a.cut = false, false, false
	a.d.t.Logf("%s is well again", a.name)
}

// losesSeconds kills the server, and has it come back as it was a while ago: as after a power cut, of what a disk had not
// stored yet.
func (s *natsProcess) losesSeconds(d *disorder, lasts time.Duration) {
	t := d.t
	t.Helper()
	store, old := filepath.Dir(s.conf), filepath.Join(t.TempDir(), "old")
	s.stop()
	from := time.Now()
	err := os.CopyFS(old, os.DirFS(store))
	s.signal(syscall.SIGCONT)
	if err != nil {
		t.Fatal(err)
	}
	<-time.After(lasts)
	s.kill()
	d.mu.Lock()
	d.losses = append(d.losses, window{from, time.Now()})
	d.mu.Unlock()
	if err := os.RemoveAll(store); err != nil {
		t.Fatal(err)
	}
	if err := os.CopyFS(store, os.DirFS(old)); err != nil {
		t.Fatal(err)
	}
	if err := os.RemoveAll(old); err != nil {
		t.Fatal(err)
	}
	d.cast[0].program = d.cast[0].launch(d.cast[0])
	t.Logf("the server has lost its last %v", time.Since(from).Round(time.Millisecond))
}

// full has a bucket take no more for a while.
func (d *disorder) full(bucket string, lasts time.Duration) {
	js, err := jetstream.New(d.nc)
	if err != nil {
		d.t.Fatal(err)
	}
	limit := func(full bool) bool {
		once, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		s, err := js.Stream(once, wire.BucketStream(bucket))
		if err != nil {
			return false
		}
		config := s.CachedInfo().Config
		config.MaxBytes = -1
		if full {
			config.MaxBytes = int64(max(s.CachedInfo().State.Bytes, 1))
		}
		_, err = js.UpdateStream(once, config)
		return err == nil
	}
	if limit(true) { // else the server is busy starting, and may take the limit without saying so in time
		d.t.Logf("%s has no room", bucket)
		<-time.After(lasts)
	}
	natstest.Eventually(d.t, wholeLimit, bucket+" has room again", func() bool { return limit(false) })
}
