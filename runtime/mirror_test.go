package runtime_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

// soon is the time, on the fake clock, within which a mirror must notice a change without a full
// reload.
const soon = 5 * time.Second

// mirror is an in-memory copy of the test bucket that runs until the test ends. kv modifies the
// bucket directly.
type mirror struct {
	*runtime.Mirror[string]
	kv jetstream.KeyValue
}

func newMirror(t *testing.T, l *proxiedBus, keep bool) *mirror {
	t.Helper()
	m := &mirror{kv: keyValue(t, l.operator, testBucket.Name), Mirror: runMirror(t, l.bus, keep)}
	m.awaitFresh(t, limit)
	return m
}

func runMirror(t *testing.T, bus *runtime.Bus, keep bool) *runtime.Mirror[string] {
	return runMirrorWith(t, bus, func(string) bool { return keep })
}

func runMirrorWith(t *testing.T, bus *runtime.Bus, keeps func(group string) bool) *runtime.Mirror[string] {
	m := runtime.NewMirror(bus, testBucket, func(b []byte) (string, error) {
		if strings.HasPrefix(string(b), "bad") {
			return "", errors.New("bad value")
		}
		return string(b), nil
	}, nil, keeps)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		m.Run(ctx)
	}()
	t.Cleanup(func() {
		cancel()
		<-ended
	})
	return m
}

func isStale(m *runtime.Mirror[string]) bool {
	_, err := m.Stale(time.Now())
	return err != nil
}

// awaitFresh waits until the mirror reports that it is up to date.
func (m *mirror) awaitFresh(t *testing.T, limit time.Duration) {
	t.Helper()
	natstest.Eventually(t, limit, "the mirror is up to date", func() bool { return !isStale(m.Mirror) })
}

func (m *mirror) awaitStale(t *testing.T, limit time.Duration) {
	t.Helper()
	natstest.Eventually(t, limit, "the mirror reports that it is stale", func() bool { return isStale(m.Mirror) })
}

func (m *mirror) put(t *testing.T, key, value string) {
	t.Helper()
	natstest.Eventually(t, limit, "put "+key, func() bool { // the first put after a restart may be lost
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := m.kv.PutString(ctx, key, value)
		return err == nil
	})
}

// text describes the mirror's entry for key. It returns "" if there is none.
func text(m *runtime.Mirror[string], key string) string {
	group := m.Group(key)
	if len(group) == 0 {
		return ""
	}
	switch i := group[0]; {
	case i.Gone:
		return "gone " + i.Value
	case i.Err != nil:
		return i.Err.Error()
	default:
		return i.Value
	}
}

func (m *mirror) awaitValue(t *testing.T, limit time.Duration, key, value string) {
	t.Helper()
	natstest.Eventually(t, limit, fmt.Sprintf("the mirror has %s = %q", key, value), func() bool { return text(m.Mirror, key) == value })
}

// forbidValue fails the test if the mirror reports value for key while it claims to be up to date.
// It checks continuously until stop is called.
func (m *mirror) forbidValue(t *testing.T, key, value string) (stop func()) {
	end := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			_, before := m.Stale(time.Now())
			if got := text(m.Mirror, key); got == value && before == nil && !isStale(m.Mirror) {
				t.Errorf("the mirror claims to be up to date but has %s = %q", key, value)
				return
			}
			select {
			case <-end:
				return
			case <-time.After(500 * time.Microsecond):
			}
		}
	})
	return func() {
		close(end)
		wg.Wait()
	}
}

func TestMirrorLoadsExistingKeysAndFollowsChanges(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		l := newProxiedBus(t, natstest.Start(t).URL(), 1)
		kv := keyValue(t, l.operator, testBucket.Name)
		for key, value := range map[string]string{"before": "1", "broken": "bad", "_own": "an internal key", "twice": "1"} {
			if _, err := kv.PutString(within(t), key, value); err != nil {
				t.Fatal(err)
			}
		}
		if err := kv.Delete(within(t), "twice"); err != nil {
			t.Fatal(err)
		}
		if err := l.operator.Publish(wire.KeySubject(testBucket.Name, "caf\xe9"), []byte("a key that is not a valid name")); err != nil {
			t.Fatal(err)
		}
		m, kept := newMirror(t, l, false), newMirror(t, l, true)
		if got := strings.Join(m.Groups(), " "); got != "before broken" {
			t.Errorf("groups %s", got)
		}
		m.put(t, "later", "1")
		m.put(t, "before", "2")
		m.awaitValue(t, soon, "later", "1")
		kept.awaitValue(t, soon, "later", "1")
		if err := kv.Purge(within(t), "later"); err != nil {
			t.Fatal(err)
		}
		for what, m := range map[string]*mirror{"": m, "gone 1": kept} {
			m.awaitValue(t, soon, "later", what)
			m.awaitValue(t, soon, "before", "2")
			m.awaitValue(t, soon, "broken", "bad value")
			m.awaitValue(t, soon, "_own", "")
		}
		m.put(t, "later", "3")
		for _, m := range []*mirror{m, kept} {
			m.awaitValue(t, soon, "later", "3")
		}
	})
}

// A deleted key is retained only while the keep function returns true for its group.
func TestMirrorDropsDeletedKeysThatAreNotKept(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		l := newProxiedBus(t, natstest.Start(t).URL(), 1)
		var unneeded atomic.Bool
		m := &mirror{
			kv: keyValue(t, l.operator, testBucket.Name), Mirror: runMirrorWith(t, l.bus, func(group string) bool { return group == "needed" || !unneeded.Load() }),
		}
		for _, key := range []string{"needed", "not"} {
			m.put(t, key, "1")
			m.awaitValue(t, soon, key, "1")
			if err := m.kv.Delete(within(t), key); err != nil {
				t.Fatal(err)
			}
			m.awaitValue(t, soon, key, "gone 1")
		}
		unneeded.Store(true)
		l.proxy.Cut()
		m.awaitStale(t, soon)
		l.proxy.Heal() // the reconnect causes a reload, as also happens periodically
		m.awaitValue(t, limit, "not", "")
		m.awaitValue(t, soon, "needed", "gone 1")
	})
}

// The mirror misses no change that happens while it is disconnected, and stays stale until it has
// verified its contents.
func TestMirrorIsStaleWhileDisconnected(t *testing.T) {
	for name, fault := range map[string]func(*natstest.Proxy, bool){
		"cut": func(p *natstest.Proxy, on bool) {
			if on {
				p.Cut()
			} else {
				p.Heal()
			}
		},
		"blackhole":       (*natstest.Proxy).Blackhole,
		"replies dropped": (*natstest.Proxy).DropToClient,
	} {
		t.Run(name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				l := newProxiedBus(t, natstest.Start(t).URL(), 1)
				m := newMirror(t, l, false)
				m.put(t, "key", "old")
				m.put(t, "other", "old")
				m.awaitValue(t, soon, "other", "old")
				began := time.Now()
				fault(l.proxy, true)
				m.awaitStale(t, soon)
				if since, _ := m.Stale(time.Now()); since.Before(began.Add(-soon)) || since.After(time.Now()) {
					t.Errorf("stale since %v before the fault", began.Sub(since))
				}
				m.put(t, "key", "new")
				if err := m.kv.Delete(within(t), "other"); err != nil {
					t.Fatal(err)
				}
				if text(m.Mirror, "key") != "old" || text(m.Mirror, "other") != "old" {
					t.Error("the mirror lost its last known values while disconnected")
				}
				stop := m.forbidValue(t, "key", "old")
				alsoStop := m.forbidValue(t, "other", "old")
				fault(l.proxy, false)
				m.awaitFresh(t, limit)
				m.awaitValue(t, soon, "key", "new")
				m.awaitValue(t, soon, "other", "")
				stop()
				alsoStop()
			})
		})
	}
}

func TestMirrorAcrossARestart(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		n := natstest.Start(t)
		l := newProxiedBus(t, n.URL(), 1)
		m := newMirror(t, l, false)
		m.put(t, "key", "old")
		m.awaitValue(t, soon, "key", "old")
		first := m.Group("key")[0].Stored
		n.Restart()
		m.awaitFresh(t, limit)
		if again := m.Group("key")[0].Stored; again.After(first) {
			t.Errorf("the reload advanced the revision's time by %v", again.Sub(first))
		}
		m.put(t, "key", "new")
		m.awaitValue(t, soon, "key", "new")
		n.DisableJetStream()
		m.awaitStale(t, soon)
		n.EnableJetStream()
		m.awaitFresh(t, limit)
		if got := text(m.Mirror, "key"); got != "new" {
			t.Errorf("after JetStream came back: %q", got)
		}
	})
}

// A mirror that starts late knows the age of the existing revisions.
func TestMirrorKnowsTheAgeOfExistingKeys(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		l := newProxiedBus(t, natstest.Start(t).URL(), 1)
		first := newMirror(t, l, true)
		const key = "key"
		first.put(t, key, "1")
		first.awaitValue(t, soon, key, "1")
		stored := first.Group(key)[0].Stored
		natstest.Eventually(t, soon, "a while has passed", func() bool { return time.Since(stored) > time.Second })
		skew := newMirror(t, l, true).Group(key)[0].Stored.Sub(stored).Abs()
		if err := first.kv.Delete(within(t), key); err != nil {
			t.Fatal(err)
		}
		first.awaitValue(t, soon, key, "gone 1")
		if got := first.Group(key)[0].Stored; !got.Equal(stored) {
			t.Errorf("the deletion advanced the value's time by %v", got.Sub(stored))
		}
		if inFakeTime() && skew > time.Millisecond {
			t.Errorf("the later mirror's time of the revision differs by %v", skew)
		}
	})
}

// One message from the server is lost, while all others arrive.
func TestMirrorNoticesALostMessage(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		l := newProxiedBus(t, natstest.Start(t).URL(), 1)
		m := newMirror(t, l, false)
		m.put(t, "key", "old")
		m.awaitValue(t, soon, "key", "old")
		var once sync.Once
		l.proxy.HoldToClient(func(b []byte) bool {
			lost := false
			if bytes.Contains(b[:min(len(b), 200)], []byte(wire.KeySubject(testBucket.Name, "key")+" ")) {
				once.Do(func() { lost = true })
			}
			return lost
		})
		m.put(t, "key", "new")
		m.awaitValue(t, soon, "key", "new")
		m.awaitFresh(t, soon)
	})
}

// The bucket is recreated with fewer keys. The mirror drops the missing keys only once it has
// verified the new bucket, and is stale until then.
func TestMirrorOfARecreatedBucket(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		l := newProxiedBus(t, natstest.Start(t).URL(), 1)
		m := newMirror(t, l, false)
		m.put(t, "kept", "old")
		m.put(t, "lost", "old")
		m.awaitValue(t, soon, "lost", "old")
		config := deleteBucket(t, l, jetStream(t, l.operator))
		stop := m.forbidValue(t, "lost", "")
		m.awaitStale(t, soon)
		stopOld, stopLost := m.forbidValue(t, "kept", "old"), m.forbidValue(t, "lost", "old")
		m.kv = makeBucket(t, jetStream(t, l.operator), config)
		m.put(t, "kept", "new")
		made := time.Now()
		m.awaitValue(t, soon, "kept", "new")
		if got := text(m.Mirror, "lost"); got != "old" {
			t.Errorf("before the new bucket is verified, the missing key is %q, want its old value", got)
		}
		stop()
		m.awaitFresh(t, limit)
		m.awaitValue(t, soon, "lost", "")
		stopOld()
		stopLost()
		wantWithin(t, made, 5*time.Second, "verifying the new bucket")
	})
}

// A consumer may run on a server other than the one that timestamps revisions, so its clock must not
// affect their age.
func TestMirrorAgeIgnoresTheConsumersClock(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		l := newProxiedBus(t, natstest.Start(t).URL(), 1)
		first := newMirror(t, l, false)
		first.put(t, "key", "1")
		first.awaitValue(t, soon, "key", "1")
		stored := first.Group("key")[0].Stored
		wrongClock(l.proxy)
		if skew := newMirror(t, l, false).Group("key")[0].Stored.Sub(stored).Abs(); skew > soon {
			t.Errorf("the revision's time differs by %v", skew)
		}
	})
}

// wrongClock makes consumers that are created later appear to run on a server whose clock is years
// ahead.
func wrongClock(p *natstest.Proxy) {
	p.HoldToClient(func(b []byte) bool {
		if bytes.Contains(b, []byte("consumer_create_response")) {
			if i := bytes.LastIndex(b, []byte(`"ts":"20`)); i >= 0 {
				b[i+len(`"ts":"20`)] = '9'
			}
		}
		return false
	})
}
