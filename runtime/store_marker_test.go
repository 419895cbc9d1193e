package runtime_test

import (
	"maps"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/natstest"
	"muster/runtime/store"
)

// markerCases cover keys that an operator has deleted or purged.
var markerCases = conformance{
	"CreatesOverADelete": func(t *testing.T, p *bucketFixture, key string) { createsOver(t, p, key, false) },
	"CreatesOverAPurge":  func(t *testing.T, p *bucketFixture, key string) { createsOver(t, p, key, true) },
}

func createsOver(t *testing.T, p *bucketFixture, key string, purge bool) {
	s := newStore(p.replicas[0])
	for range 5 {
		update(t, s, key, store.Origin{}, add("a"))
		p.remove(t, key, purge)
		revs := history(t, p.replicas[0], key)
		marker := revs[len(revs)-1]
		if !marker.Marker || marker.Purge != purge || purge && len(revs) != 1 {
			t.Fatalf("after the removal the history is %+v", revs)
		}
		if r := view(t, s, key); r.Revision != 0 || len(r.Doc) != 0 {
			t.Errorf("a removed key shows revision %d, %v", r.Revision, r.Doc)
		}
		for _, s := range []*store.Store[tally]{s, newStore(p.replicas[1])} { // one with the old record cached, and one with an empty cache
			var shown tally // the document that the change's last attempt saw
			var at uint64
			got := wantChanged(t, update(t, s, key, store.Origin{}, func(d tally, rev uint64) (bool, error) {
				shown, at = maps.Clone(d), rev
				d["a"] = 1
				return true, nil
			}), tally{"a": 1})
			if len(shown) != 0 || at != 0 {
				t.Errorf("after a marker, the change saw %v at revision %d", shown, at)
			}
			if got <= marker.Revision {
				t.Errorf("revision %d does not follow the marker's, %d", got, marker.Revision)
			}
			p.remove(t, key, purge)
			revs := history(t, p.replicas[0], key)
			marker = revs[len(revs)-1]
		}
	}
}

// The key has expired in a bucket that keeps expiry markers.
func TestStoreCreatesOverAnExpiry(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newRawBucket(t, natstest.Start(t).URL(), 1)
		log := bucketOf(t, connect(t, r.nc.ConnectedUrl(), 1), testBucket)
		s := newStore(log)
		r.markExpiry(t, 2*time.Second)
		r.mustPublish(t, "key", `{"a":5}`, jetstream.MsgTTLHeader, "2s")
		wantDoc(t, view(t, s, "key"), tally{"a": 5})
		var marker store.Revision
		natstest.Eventually(t, limit, "the key has expired", func() bool {
			var err error
			marker, err = log.Last(within(t), "key")
			return err == nil && marker.Marker
		})
		if r := view(t, s, "key"); r.Revision != 0 || len(r.Doc) != 0 {
			t.Errorf("an expired key shows revision %d, %v", r.Revision, r.Doc)
		}
		if got := wantChanged(t, update(t, s, "key", store.Origin{}, add("a")), tally{"a": 1}); got <= marker.Revision {
			t.Errorf("revision %d does not follow the marker's, %d", got, marker.Revision)
		}
	})
}
