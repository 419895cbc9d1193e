package acceptance

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// outages are faults that prevent lease renewals. Each starts the fault and returns a function that
// ends it.
var outages = map[string]func(*testing.T, *resolvePair) (end func()){
	"NATS is away": func(t *testing.T, r *resolvePair) func() {
		r.node.Stop()
		return func() { // asynchronous: in a cluster, leases may expire while another stream still has no leader
			var up sync.WaitGroup
			t.Cleanup(up.Wait)
			r.starting.Store(true)
			up.Go(func() { r.node.Up(); r.starting.Store(false) })
		}
	},
	"the bucket has no room": func(t *testing.T, r *resolvePair) func() {
		r.configure(t, func(c *jetstream.StreamConfig) { c.MaxBytes = 1 })
		return func() { r.configure(t, func(c *jetstream.StreamConfig) { c.MaxBytes = -1 }) }
	},
	"no replica runs": func(t *testing.T, r *resolvePair) func() {
		r.a.stop()
		r.b.stop()
		return func() {
			r.a, r.b = startResolve(t, r.node.URL(), "resolveA"), startResolve(t, r.node.URL(), "resolveB")
		}
	},
}

// configure edits the bucket of leases, as an operator may.
func (r *resolvePair) configure(t *testing.T, change func(*jetstream.StreamConfig)) {
	t.Helper()
	s := r.leases(t)
	config := s.CachedInfo().Config
	change(&config)
	js, err := jetstream.New(r.nc)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := js.UpdateStream(testContext(t), config); err != nil {
		t.Fatal(err)
	}
}

// Leases expire on time in a bucket that accepts only small records.
func TestLeasesExpireInABucketForSmallRecords(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newResolvePair(t)
		register(t, r.nc, r.a, "mgs", "gone", "1s")
		r.configure(t, func(c *jetstream.StreamConfig) { c.MaxMsgSize = 700 })
		register(t, r.nc, r.b, "mgs", "late", "1s")
		waitLookup(t, r.nc, r.a, "mgs", "fresh -", promisedLimit(3*time.Second))
	})
}

// Leases cannot be renewed for longer than their TTL. Lookups keep returning the backends, as
// stale. Afterwards a renewal succeeds, and a backend that does not renew is listed for one more
// TTL. This holds whether or not the replicas had already recorded that leases can be renewed.
func TestLeasesOverAnOutage(t *testing.T) {
	tier.Slow(t)
	for name, begin := range outages {
		for suffix, words := range map[string]int{"": 0, " later": 2} {
			t.Run(name+suffix, func(t *testing.T) {
				natstest.FakeTime(t, func(t *testing.T) { leasesOverAnOutage(t, begin, words) })
			})
		}
	}
}

func leasesOverAnOutage(t *testing.T, begin func(*testing.T, *resolvePair) (end func()), markers int) {
	r, ttl := newResolvePair(t), shortTTL()
	lives := register(t, r.nc, r.a, "mgs", "lives", ttl.String())
	gone := register(t, r.nc, r.b, "mgs", "gone", ttl.String())
	beats := time.NewTicker(ttl / 3)
	defer beats.Stop()
	began := make(chan struct{})
	var beating sync.WaitGroup
	beating.Go(func() { // renew until the outage has begun
		for {
			select {
			case <-began:
				return
			case <-beats.C:
			}
			for name, l := range map[string]wire.Lease{"lives": lives, "gone": gone} {
				_, _ = tryRequest(r.nc, time.Second, r.b.subject("heartbeat.mgs."+name), leaseBody(l.Lease))
			}
		}
	})
	for _, at := range []*replica{r.a, r.b} {
		waitLookup(t, r.nc, at, "mgs", "fresh gone lives", promisedLimit(time.Second))
	}
	r.waitOpenMarkers(t, markers)
	checkListed := func(f lookupResult) error {
		if f.code == "" && f.names() != "gone lives" && f.names() != "lives" || f.Status == wire.StatusFresh && f.names() == "-" {
			return fmt.Errorf("a registered backend is missing")
		}
		return nil
	}
	end := begin(t, r)
	close(began)
	beating.Wait()
	var watches []*lookupWatcher
	for _, at := range []*replica{r.a, r.b} {
		watches = append(watches, watchLookups(t, r.nc, at, "mgs", 250*time.Millisecond, checkListed))
	}
	<-time.After(ttl + 2*time.Second)
	ended := time.Now() // the earliest end; on a busy machine ending takes a while
	end()
	for _, at := range []*replica{r.a, r.b} {
		f := waitLookup(t, r.nc, at, "mgs", "stale gone lives", startLimit)
		if f.AgeMS == 0 || f.Reason == "" {
			t.Errorf("the stale result lacks an age or a reason: %s", f.raw)
		}
	}
	renew := func() {
		t.Helper()
		natstest.Eventually(t, startLimit, "it is renewed", func() bool {
			a, err := tryRequest(r.nc, time.Second, r.b.subject("heartbeat.mgs.lives"), leaseBody(lives.Lease))
			if err == nil && a.failure != nil && !a.failure.Retryable {
				t.Fatalf("the lease expired during the outage: %s", a.raw)
			}
			return err == nil && a.failure == nil
		})
	}
	// A restarted cluster needs time to elect each bucket's leader. The limits count from then.
	natstest.Eventually(t, recoveryLimit, "the servers have restarted", func() bool { renew(); return !r.starting.Load() })
	natstest.Eventually(t, promisedLimit(ttl+7*time.Second), "the backend that does not renew is removed", func() bool {
		renew()
		f, err := tryLookup(r.nc, r.a, "mgs", "")
		return err == nil && f.String() == "fresh lives"
	})
	if took := time.Since(ended); took < ttl {
		t.Errorf("the backend was removed after only %v", took)
	}
	natstest.Eventually(t, promisedLimit(5*time.Second), "the other replica has read its buckets again, too", func() bool {
		renew()
		f, err := tryLookup(r.nc, r.b, "mgs", "")
		return err == nil && f.String() == "fresh lives"
	})
	for _, w := range watches {
		w.stop()
	}
}

// waitOpenMarkers waits until it has seen the given number of revisions of wire.KeyOpen, the key by
// which replicas record that leases can be renewed.
func (r *resolvePair) waitOpenMarkers(t *testing.T, markers int) {
	t.Helper()
	s, last := r.leases(t), uint64(0)
	for range markers {
		natstest.Eventually(t, startLimit, "the replicas record that leases can be renewed", func() bool {
			m, err := s.GetLastMsgForSubject(testContext(t), wire.KeySubject(wire.BucketBackends, wire.KeyOpen))
			if err != nil || m.Sequence == last {
				return false
			}
			last = m.Sequence
			return true
		})
	}
}

// leases returns the stream that backs the bucket of leases.
func (r *resolvePair) leases(t *testing.T) jetstream.Stream {
	t.Helper()
	js, err := jetstream.New(r.nc)
	if err != nil {
		t.Fatal(err)
	}
	s, err := js.Stream(testContext(t), wire.BucketStream(wire.BucketBackends))
	if err != nil {
		t.Fatal(err)
	}
	return s
}
