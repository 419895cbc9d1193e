package runtime_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime"
	"muster/runtime/natstest"
	"muster/runtime/store"
	"muster/wire"
)

// follower records the observations of a watched key.
type follower struct {
	mu           sync.Mutex
	observations []runtime.Observation
	stop         context.CancelFunc
	ended        chan struct{}
}

// follow watches key until the test ends. If beforeRecord is not nil, it is called before each
// observation is recorded and may block.
func follow(t *testing.T, bus *runtime.Bus, key string, beforeRecord func()) *follower {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	f := &follower{stop: cancel, ended: make(chan struct{})}
	go func() {
		defer close(f.ended)
		bus.Follow(ctx, testBucket.Name, key, func(s runtime.Observation) {
			if beforeRecord != nil {
				beforeRecord()
			}
			f.mu.Lock()
			defer f.mu.Unlock()
			f.observations = append(f.observations, s)
		})
	}()
	t.Cleanup(f.end)
	return f
}

func (f *follower) end() {
	f.stop()
	<-f.ended
}

func (f *follower) all() []runtime.Observation {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]runtime.Observation(nil), f.observations...)
}

func (f *follower) last() (s runtime.Observation, seen bool) {
	all := f.all()
	if len(all) == 0 {
		return runtime.Observation{}, false
	}
	return all[len(all)-1], true
}

// awaitValue waits until the latest observation has the given value. "" means an absent key.
func (f *follower) awaitValue(t *testing.T, limit time.Duration, value string) store.Revision {
	t.Helper()
	natstest.Eventually(t, limit, fmt.Sprintf("the follower sees %q", value), func() bool {
		s, seen := f.last()
		return seen && s.Blind == nil && s.Revision.Absent() == (value == "") && (value == "" || string(s.Revision.Value) == value)
	})
	s, _ := f.last()
	return s.Revision
}

func (f *follower) wasDisconnected() bool {
	for _, s := range f.all() {
		if s.Blind != nil {
			return true
		}
	}
	return false
}

// followFixture is a server with the test bucket, a bus to watch it, and a direct connection to
// modify it.
type followFixture struct {
	node *natstest.Node
	bus  *runtime.Bus
	nc   *nats.Conn
	kv   jetstream.KeyValue
}

func newFollowFixture(t *testing.T) *followFixture {
	t.Helper()
	f := &followFixture{node: natstest.Start(t)}
	f.bus = connect(t, f.node.URL(), 1)
	bucketOf(t, f.bus, testBucket)
	f.nc = natstest.Connect(t, f.node.URL())
	f.kv = keyValue(t, f.nc, testBucket.Name)
	return f
}

func (f *followFixture) put(t *testing.T, key, value string) uint64 {
	t.Helper()
	var revision uint64
	natstest.Eventually(t, limit, "put "+key, func() bool { // the first put after a restart may fail
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		var err error
		revision, err = f.kv.PutString(ctx, key, value)
		return err == nil
	})
	return revision
}

func TestFollowStartsWithTheCurrentRevision(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		b := newFollowFixture(t)
		b.put(t, "key", "1")
		revision := b.put(t, "key", "2")
		f := follow(t, b.bus, "key", nil)
		r := f.awaitValue(t, limit, "2")
		if all := f.all(); len(all) != 1 || r.Revision != revision || r.Key != "key" || r.Time.IsZero() {
			t.Errorf("saw %+v, want only revision %d", all, revision)
		}
	})
}

func TestFollowSeesAbsenceAndChanges(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		b := newFollowFixture(t)
		f := follow(t, b.bus, "key", nil)
		if r := f.awaitValue(t, limit, ""); r.Revision != 0 {
			t.Errorf("a key never stored is seen at revision %d", r.Revision)
		}
		b.put(t, "another", "x")
		b.put(t, "key.below", "x")
		b.put(t, "_req.set.key.id", "x")
		for i, remove := range []func() error{
			func() error { return b.kv.Delete(within(t), "key") },
			func() error { return b.kv.Purge(within(t), "key") },
		} {
			revision := b.put(t, "key", fmt.Sprint(i))
			if r := f.awaitValue(t, limit, fmt.Sprint(i)); r.Revision != revision {
				t.Errorf("seen at revision %d, stored at %d", r.Revision, revision)
			}
			if err := remove(); err != nil {
				t.Fatal(err)
			}
			if r := f.awaitValue(t, limit, ""); !r.Marker || r.Revision <= revision {
				t.Errorf("the removal is seen as %+v", r)
			}
		}
		if all := f.all(); len(all) != 5 || f.wasDisconnected() {
			t.Errorf("saw %+v, want nothing, a value, nothing, a value, nothing", all)
		}
	})
}

// A NATS watch delivers nothing for about 20 s after a server restart. Follow resumes within 5 s.
func TestFollowAfterAServerRestart(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		b := newFollowFixture(t)
		b.put(t, "key", "1")
		f := follow(t, b.bus, "key", nil)
		f.awaitValue(t, limit, "1")
		b.node.Restart()
		b.put(t, "key", "2")
		f.awaitValue(t, 5*time.Second, "2")
		b.put(t, "key", "3")
		f.awaitValue(t, 5*time.Second, "3")
	})
}

// Follow resumes within 30 s after the bucket is deleted and recreated.
func TestFollowARecreatedBucket(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		b := newFollowFixture(t)
		b.put(t, "key", "1")
		f := follow(t, b.bus, "key", nil)
		f.awaitValue(t, limit, "1")
		b.recreate(t)
		if revision := b.put(t, "key", "2"); revision != 1 {
			t.Fatalf("the new bucket begins at %d", revision)
		}
		f.awaitValue(t, 30*time.Second, "2")
		b.put(t, "key", "3")
		f.awaitValue(t, 5*time.Second, "3")
	})
}

// recreate deletes the bucket and creates it again.
func (f *followFixture) recreate(t *testing.T) {
	t.Helper()
	js := jetStream(t, f.nc)
	s, err := js.Stream(within(t), wire.BucketStream(testBucket.Name))
	if err != nil {
		t.Fatal(err)
	}
	if err := js.DeleteStream(within(t), s.CachedInfo().Config.Name); err != nil {
		t.Fatal(err)
	}
	f.kv = makeBucket(t, js, s.CachedInfo().Config)
}

// The bucket is recreated while the follower is disconnected, and the new value has the same
// revision number as the old one.
func TestFollowABucketRecreatedWhileDisconnected(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		b := newFollowFixture(t)
		proxy := natstest.StartProxy(t, b.node.URL())
		bus := connect(t, proxy.URL(), 1)
		natstest.Eventually(t, limit, "connected", bus.Conn().IsConnected)
		revision := b.put(t, "key", "1")
		f := follow(t, bus, "key", nil)
		f.awaitValue(t, limit, "1")
		proxy.Cut()
		natstest.Eventually(t, limit, "the connection is gone", func() bool { return !bus.Conn().IsConnected() })
		b.recreate(t)
		if again := b.put(t, "key", "2"); again != revision {
			t.Fatalf("the new bucket begins at %d", again)
		}
		proxy.Heal()
		f.awaitValue(t, 5*time.Second, "2")
	})
}

// A revision that is stored during the watch is dated as recent, even if the clock of the consumer's
// server is wrong.
func TestFollowDatesNewRevisionsDespiteClockSkew(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		b := newFollowFixture(t)
		proxy := natstest.StartProxy(t, b.node.URL())
		wrongClock(proxy)
		f := follow(t, connect(t, proxy.URL(), 1), "key", nil)
		n := 0
		natstest.Eventually(t, limit, "the revision is dated as recent", func() bool {
			n++
			b.put(t, "key", fmt.Sprint(n))
			f.awaitValue(t, limit, fmt.Sprint(n))
			s, _ := f.last()
			return time.Since(s.Stored) < soon
		})
	})
}

// Follow reports exactly once that it cannot read the key.
func TestFollowReportsADisconnectOnce(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Reserve(t)
		bus := connect(t, node.URL(), 1)
		f := follow(t, bus, "key", nil)
		natstest.Eventually(t, limit, "the follower reports the disconnect", f.wasDisconnected)
		node.Up()
		bucketOf(t, bus, testBucket)
		f.awaitValue(t, limit, "")
		if all := f.all(); len(all) != 2 {
			t.Errorf("saw %+v, want an error and then an absent key", all)
		}
	})
}

// A callback that blocks for a while still sees the last revision afterwards.
func TestFollowASlowReader(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		b := newFollowFixture(t)
		b.put(t, "key", "0")
		held := newBreakpoint()
		f := follow(t, b.bus, "key", held.wait)
		held.await(t)
		for i := range 500 {
			if _, err := b.kv.PutString(within(t), "key", fmt.Sprint(i)); err != nil {
				t.Fatal(err)
			}
			// Let the server deliver it. A consumer that lags by more than the history skips revisions.
			time.Sleep(time.Microsecond)
		}
		natstest.Eventually(t, limit, "all revisions have arrived", func() bool { return b.bus.Conn().Stats().InMsgs >= 500 })
		if err := b.bus.Conn().FlushTimeout(limit); err != nil {
			t.Fatal(err)
		}
		held.open()
		f.awaitValue(t, 5*time.Second, "499")
	})
}

func TestFollowLeavesNoConsumers(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		b := newFollowFixture(t)
		b.put(t, "key", "1")
		stream, err := jetStream(t, b.nc).Stream(within(t), wire.BucketStream(testBucket.Name))
		if err != nil {
			t.Fatal(err)
		}
		consumers := func() int {
			info, err := stream.Info(within(t))
			if err != nil {
				t.Fatal(err)
			}
			return info.State.Consumers
		}
		var all []*follower
		for range 5 {
			f := follow(t, b.bus, "key", nil)
			f.awaitValue(t, limit, "1")
			all = append(all, f)
		}
		if n := consumers(); n != len(all) {
			t.Errorf("%d followers have %d consumers", len(all), n)
		}
		for _, f := range all {
			f.end()
		}
		natstest.Eventually(t, limit, "no consumer is left", func() bool { return consumers() == 0 })
	})
}
