package sled

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"muster/functions/join/quorum"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

// waitTimeout bounds every wait. It is generous because some tests run in real time.
//
// Tests whose hook commands exit by themselves run in fake time, where the clock does not advance
// while a command runs. Tests of commands that hang need real time.
const waitTimeout = 30 * time.Second

// fleet is a test harness with a real NATS server, sleds that each have their own connection, and a
// client that plays the control plane.
type fleet struct {
	t      *testing.T
	node   *natstest.Node
	log    *logBuffer
	bus    *runtime.Bus // the client's connection
	dirs   map[wire.Baseboard]string
	stops  map[wire.Baseboard]func()
	config func(*Sled) // called for each sled before it runs
}

func newFleet(t *testing.T, n int) *fleet {
	f := &fleet{
		t: t, node: natstest.Start(t), log: &logBuffer{}, dirs: map[wire.Baseboard]string{}, stops: map[wire.Baseboard]func(){},
		config: func(*Sled) {},
	}
	f.bus = f.connect("caller")
	f.bus.Bucket(runtime.Sleds)
	for _, b := range boards(n) {
		f.dirs[b] = t.TempDir()
	}
	t.Cleanup(func() {
		var work sync.WaitGroup
		for b := range f.stops {
			work.Go(f.stops[b])
		}
		work.Wait()
		for b, dir := range f.dirs {
			s, err := loadState(dir, b)
			if err != nil {
				continue // never run
			}
			assertNoSecrets(t, f.log.String(), s)
		}
	})
	return f
}

func (f *fleet) connect(name string) *runtime.Bus {
	f.t.Helper()
	bus, err := runtime.Connect(runtime.Options{Name: name, Dial: runtime.URL(f.node.URL()), Log: f.log.logger()})
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
		defer cancel()
		bus.Close(ctx)
	})
	return bus
}

// up starts the given sleds and waits until they reply to requests.
func (f *fleet) up(sleds ...wire.Baseboard) {
	f.t.Helper()
	for _, b := range sleds {
		s, err := New(Config{Baseboard: b, Dir: f.dirs[b], Bus: f.connect(b.String()), Log: f.log.logger(), Output: f.log})
		if err != nil {
			f.t.Fatal(err)
		}
		f.config(s)
		ctx, cancel := context.WithCancel(context.Background())
		done := make(chan error, 1)
		go func() { done <- s.Run(ctx) }()
		f.stops[b] = sync.OnceFunc(func() {
			cancel()
			if err := <-done; err != nil {
				f.t.Errorf("run %v: %v", b, err)
			}
			end, stop := context.WithTimeout(context.Background(), waitTimeout)
			defer stop()
			s.Bus.Close(end)
		})
	}
	for _, b := range sleds {
		natstest.Eventually(f.t, waitTimeout, b.String()+" answers", func() bool { return f.request(b, wire.SledIdentity, nil, nil) == nil })
	}
}

func (f *fleet) down(b wire.Baseboard) { f.stops[b]() }

// request sends a request to a sled over NATS.
func (f *fleet) request(to wire.Baseboard, op string, body, reply any) error {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	return f.bus.Ask(ctx, wire.SledSubject(to, op), body, reply)
}

func (f *fleet) mustRequest(to wire.Baseboard, op string, body, reply any) {
	f.t.Helper()
	if err := f.request(to, op, body, reply); err != nil {
		f.t.Fatalf("%s of %v: %v", op, to, err)
	}
}

func (f *fleet) identity(b wire.Baseboard) (id wire.Identity) {
	f.t.Helper()
	f.mustRequest(b, wire.SledIdentity, nil, &id)
	return id
}

// waitForAcks waits until exactly n members have acknowledged their shares, and returns the
// coordinator's configuration.
func (f *fleet) waitForAcks(coordinator wire.Baseboard, n int) quorum.Configuration {
	f.t.Helper()
	var status quorum.CoordinatorStatus
	natstest.Eventually(f.t, waitTimeout, fmt.Sprintf("%d acks", n), func() bool {
		return f.request(coordinator, wire.SledCoordinatorStatus, nil, &status) == nil && len(status.AckedPrepares) >= n
	})
	if len(status.AckedPrepares) != n {
		f.t.Fatalf("acks %v, want %d", status.AckedPrepares, n)
	}
	return status.Config
}

func (f *fleet) commit(epoch uint64, sleds ...wire.Baseboard) {
	f.t.Helper()
	for _, b := range sleds {
		var reply quorum.Committed
		f.mustRequest(b, wire.SledCommit, quorum.Commit{RackID: rack, Epoch: epoch}, &reply)
		if reply.Status != "committed" {
			f.t.Errorf("commit of %v: %+v", b, reply)
		}
	}
}

// formQuorum prepares and commits an epoch with the given members, as the control plane would. last
// is the last committed epoch, or nil.
func (f *fleet) formQuorum(epoch uint64, last *uint64, coordinator wire.Baseboard, sleds ...wire.Baseboard) {
	f.t.Helper()
	f.mustRequest(coordinator, wire.SledReconfigure, reconfigureRequest(epoch, last, sleds...), nil)
	config := f.waitForAcks(coordinator, len(sleds))
	if config.Epoch != epoch || config.Coordinator != coordinator || len(config.Members) != len(sleds) {
		f.t.Fatalf("configuration %+v", config)
	}
	f.commit(epoch, sleds...)
}

func (f *fleet) unlock(b wire.Baseboard) Unlocked {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	u, err := Unlock(ctx, f.dirs[b], b, f.bus)
	if err != nil {
		f.t.Fatal(err)
	}
	return u
}
