package runtime_test

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime"
	"muster/runtime/natstest"
	"muster/runtime/store"
	"muster/wire"
)

// These tests cover buckets on which an operator has set limits.

func (r *rawBucket) configure(t *testing.T, change func(*jetstream.StreamConfig)) {
	t.Helper()
	config := r.stream.CachedInfo().Config
	change(&config)
	if _, err := r.js.UpdateStream(within(t), config); err != nil {
		t.Fatal(err)
	}
}

func TestStoreBucketFull(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		bucketFull(t, newRawBucket(t, natstest.Start(t).URL(), 1))
	})
}

func bucketFull(t *testing.T, r *rawBucket) {
	s := newStore(bucketOf(t, connect(t, r.nc.ConnectedUrl(), r.copies), testBucket))
	first := update(t, s, "key", store.Origin{}, add("a"))
	r.configure(t, func(c *jetstream.StreamConfig) { c.MaxBytes = 4 << 10 })
	for name, from := range origins("key") {
		_, err := s.Update(within(t), "key", from, add(strings.Repeat("x", 5<<10)))
		wantError(t, err, wire.Unavailable, "reason", wire.JetStreamUnavailable, "outcome", nil)
		if t.Failed() {
			t.Logf("the failed request was one %s", name)
		}
	}
	if r := view(t, s, "key"); r.Revision != first.Revision {
		t.Errorf("revision went from %d to %d", first.Revision, r.Revision)
	}
	r.configure(t, func(c *jetstream.StreamConfig) { c.MaxBytes = -1 })
	name := strings.Repeat("x", 5<<10)
	wantChanged(t, update(t, s, "key", request("key", "id", "body"), add(name)), tally{"a": 1, name: 1})
}

// A full bucket accepts a value that is no larger than the one it replaces. With Entry.Beside, the
// value must fit in addition to the old one.
func TestStoreBucketFullRejectsABesideWrite(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newRawBucket(t, natstest.Start(t).URL(), 1)
		log := bucketOf(t, connect(t, r.nc.ConnectedUrl(), 1), runtime.Backends)
		var err error
		if r.stream, err = r.js.Stream(within(t), wire.BucketStream(wire.BucketBackends)); err != nil {
			t.Fatal(err)
		}
		e := store.Entry{Key: "web.a", Value: make([]byte, 1000)}
		write := func(size int, beside bool) error {
			e.Value, e.Beside = e.Value[:size], beside
			revision, err := log.Write(within(t), []store.Entry{e})
			if err == nil {
				e.Follows = revision
			}
			return err
		}
		if err := write(1000, true); err != nil {
			t.Fatal(err)
		}
		r.configure(t, func(c *jetstream.StreamConfig) { c.MaxBytes = 1500 })
		wantError(t, write(500, true), wire.Unavailable, "reason", wire.JetStreamUnavailable)
		if err := write(500, false); err != nil {
			t.Errorf("a smaller value is rejected: %v", err)
		}
		if err := write(500, true); err != nil {
			t.Errorf("the write failed although both values fit: %v", err)
		}
	})
}

// A record that exceeds the bucket's size limit fails with TooLarge, and does not affect other writes.
func TestStoreBucketWithASizeLimit(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newRawBucket(t, natstest.Start(t).URL(), 1)
		log := bucketOf(t, connect(t, r.nc.ConnectedUrl(), 1), testBucket)
		r.configure(t, func(c *jetstream.StreamConfig) { c.MaxMsgSize = 4 << 10 })
		s, writes := heldWrites(log)
		first := begin(within(t), s, "first", request("first", "id", "body"), add("a"))
		writes.await(t)
		large := begin(within(t), s, "large", request("large", "id", "body"), add(strings.Repeat("x", 5<<10)))
		small := begin(within(t), s, "small", request("small", "id", "body"), add("a")) // may share a batch with the large one
		writes.open()
		if a := outcome(t, first); a.err != nil {
			t.Error(a.err)
		}
		wantError(t, outcome(t, large).err, wire.TooLarge)
		if a := outcome(t, small); a.err != nil {
			t.Errorf("the concurrent small write got %v", a.err)
		}
		_, err := s.Update(within(t), "first", store.Origin{}, add(strings.Repeat("x", 5<<10)))
		wantError(t, err, wire.TooLarge)
	})
}

// A bucket that an operator has created with default settings accepts plain writes. A request with
// an id needs more, so it fails and changes nothing.
func TestStoreBucketWithDefaultSettings(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newRawBucket(t, natstest.Start(t).URL(), 1)
		if err := r.js.DeleteStream(within(t), wire.BucketStream(testBucket.Name)); err != nil {
			t.Fatal(err)
		}
		if _, err := r.js.CreateKeyValue(within(t), jetstream.KeyValueConfig{Bucket: testBucket.Name, History: 5}); err != nil {
			t.Fatal(err)
		}
		s := newStore(bucketOf(t, connect(t, r.nc.ConnectedUrl(), 1), testBucket))
		_, err := s.Update(within(t), "key", request("key", "id", "body"), add("a"))
		wantError(t, err, wire.Unavailable, "reason", wire.BucketMissing, "outcome", nil)
		wantChanged(t, update(t, s, "key", store.Origin{}, add("b")), tally{"b": 1})
	})
}
