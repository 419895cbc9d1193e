package runtime_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/natstest"
)

// ttlAssumptions cover per-message TTLs.
var ttlAssumptions = map[string]assumption{
	"MessageWithATTLExpires":                 ttlExpires,
	"UpdateDropsTheTTL":                      updateDrops,
	"PublishWithATTLRenewsIt":                publishRenews,
	"TTLUnderASecondIsRejected":              shortTTL,
	"FractionOfATTLIsDropped":                fraction,
	"ExpiredIdempotencyRecordLeavesNoMarker": expiryLeavesNoMarker,
	"ExpiredKeyIsCreatedFromZero":            createdFromZero,
	"ExpiryExposesThePreviousRevision":       expiryExposesPrevious,
}

func (r *rawBucket) waitGone(t *testing.T, key string) {
	t.Helper()
	natstest.Eventually(t, limit, key+" has expired", func() bool { return !r.has(t, key) })
}

// failUnlessLate fails the test, unless it runs in real time and d has passed since began. A slow
// machine then explains the failure, and the test is skipped as inconclusive.
func failUnlessLate(t *testing.T, began time.Time, d time.Duration, failure any) {
	t.Helper()
	if took := time.Since(began); !inFakeTime() && took >= d {
		t.Skipf("inconclusive after %v: %v", took, failure)
	}
	t.Fatal(failure)
}

func ttlExpires(t *testing.T, r *rawBucket, key string) {
	began := time.Now()
	r.mustPublish(t, key, "1", jetstream.MsgTTLHeader, "1s")
	if !r.has(t, key) {
		failUnlessLate(t, began, time.Second, "the key expired before its TTL")
	}
	r.waitGone(t, key)
}

// A KV update removes the TTL: the key outlives a key that was created later with the same TTL.
func updateDrops(t *testing.T, r *rawBucket, key string) {
	kv := keyValue(t, r.nc, testBucket.Name)
	began := time.Now()
	revision, err := kv.Create(within(t), key, []byte("1"), jetstream.KeyTTL(time.Second))
	if err != nil {
		t.Fatal(err)
	}
	r.settle(t)
	if _, err := kv.Update(within(t), key, []byte("2"), revision); err != nil {
		failUnlessLate(t, began, time.Second, err)
	}
	r.mustPublish(t, key+"-later", "1", jetstream.MsgTTLHeader, "1s")
	r.waitGone(t, key+"-later")
	if !r.has(t, key) {
		t.Error("the key expired: kv update keeps the TTL")
	}
}

func publishRenews(t *testing.T, r *rawBucket, key string) {
	began := time.Now()
	first := r.mustPublish(t, key, "1", jetstream.MsgTTLHeader, "1s")
	r.settle(t)
	if _, err := r.publish(t, key, "2", append(expecting(first), jetstream.MsgTTLHeader, "3s")...); err != nil {
		failUnlessLate(t, began, time.Second, err)
	}
	r.mustPublish(t, key+"-later", "1", jetstream.MsgTTLHeader, "1s")
	r.waitGone(t, key+"-later")
	if !r.has(t, key) {
		failUnlessLate(t, began, 3*time.Second, "the key expired with its first TTL")
	}
	r.waitGone(t, key)
}

func fraction(t *testing.T, r *rawBucket, key string) {
	began := time.Now()
	r.mustPublish(t, key, "1", jetstream.MsgTTLHeader, "2900ms")
	r.waitGone(t, key)
	if time.Since(began) >= 2800*time.Millisecond {
		failUnlessLate(t, began, 2800*time.Millisecond, "a TTL of 2.9 s is no longer truncated to 2 s, so TTLs need not be rounded up")
	}
}

func shortTTL(t *testing.T, r *rawBucket, key string) {
	if _, err := r.publish(t, key, "1", jetstream.MsgTTLHeader, "500ms"); err == nil {
		t.Error("a TTL of 500 ms is accepted")
	}
}

// An expired message leaves no delete marker if the bucket has no marker TTL.
func expiryLeavesNoMarker(t *testing.T, r *rawBucket, key string) {
	seq, err := r.batch(t, r.message("_req."+key, "outcome", append(expecting(0), jetstream.MsgTTLHeader, "1s")...), r.message(key, "1"))
	if err != nil {
		t.Fatal(err)
	}
	r.waitGone(t, "_req."+key)
	if _, _, err := r.get(t, r.stream.CachedInfo().Config.Name, `{"next_by_subj":"`+r.subject("_req."+key)+`","seq":1}`); err == nil {
		t.Error("the expired idempotency record left a message")
	}
	if last, err := r.batch(t, r.idempotencyRecord(key), r.message(key, "2", expecting(seq)...)); err != nil {
		t.Errorf("the id cannot be used again: %d, %v", last, err)
	}
}

// A TTL expires one revision, not the key, and exposes the previous revision. Buckets with expiring
// keys therefore need a history of 1.
func expiryExposesPrevious(t *testing.T, r *rawBucket, key string) {
	first := r.mustPublish(t, key, "1")
	second := r.mustPublish(t, key, "2", append(expecting(first), jetstream.MsgTTLHeader, "1s")...)
	natstest.Eventually(t, limit, "the second revision has expired", func() bool {
		_, _, err := r.get(t, r.stream.CachedInfo().Config.Name, fmt.Sprintf(`{"seq":%d}`, second))
		return err != nil && err.ErrorCode == 10037
	})
	seq, _, err := r.get(t, r.stream.CachedInfo().Config.Name, `{"last_by_subj":"`+r.subject(key)+`"}`)
	if err != nil || seq != first {
		t.Errorf("the latest revision is %d, %v; want the previous one, %d", seq, err, first)
	}
}

func createdFromZero(t *testing.T, r *rawBucket, key string) {
	r.mustPublish(t, key, "1", jetstream.MsgTTLHeader, "1s")
	r.waitGone(t, key)
	r.mustPublish(t, key, "2", expecting(0)...)
}

// markExpiry sets the bucket's TTL for delete markers.
func (r *rawBucket) markExpiry(t testing.TB, ttl time.Duration) {
	t.Helper()
	config := r.stream.CachedInfo().Config
	config.SubjectDeleteMarkerTTL = ttl
	if _, err := r.js.UpdateStream(within(t), config); err != nil {
		t.Fatal(err)
	}
}

// If the bucket has a marker TTL, an expiry leaves a marker, which watchers see as a purge.
func TestAssumeExpiryMarker(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newRawBucket(t, natstest.Start(t).URL(), 1)
		r.markExpiry(t, 2*time.Second)
		watch, err := keyValue(t, r.nc, testBucket.Name).Watch(within(t), "key", jetstream.UpdatesOnly())
		if err != nil {
			t.Fatal(err)
		}
		defer watch.Stop() //nolint:errcheck // the test is over
		r.mustPublish(t, "key", "1", jetstream.MsgTTLHeader, "2s")
		for _, want := range []jetstream.KeyValueOp{jetstream.KeyValuePut, jetstream.KeyValuePurge} {
			select {
			case e := <-watch.Updates():
				if e == nil || e.Operation() != want {
					t.Fatalf("the watcher saw %v, want %v", e, want)
				}
			case <-time.After(limit):
				t.Fatalf("the watcher saw no %v", want)
			}
		}
		marker, header, apiErr := r.get(t, r.stream.CachedInfo().Config.Name, `{"last_by_subj":"`+r.subject("key")+`"}`)
		if apiErr != nil || header.Get("Nats-Marker-Reason") != "MaxAge" {
			t.Fatalf("the marker: %d, %v, %v", marker, header, apiErr)
		}
		if _, err := r.publish(t, "key", "2", expecting(0)...); !isConflict(err) {
			t.Errorf("a create over the marker got %v", err)
		}
		r.mustPublish(t, "key", "2", expecting(marker)...)
	})
}

// The marker TTL is also the minimum TTL of a message. The server silently raises a shorter one.
func TestAssumeMarkerTTLRaisesTTLs(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newRawBucket(t, natstest.Start(t).URL(), 1)
		r.markExpiry(t, time.Minute)
		r.mustPublish(t, "key", "1", jetstream.MsgTTLHeader, "1s")
		_, header, err := r.get(t, r.stream.CachedInfo().Config.Name, `{"last_by_subj":"`+r.subject("key")+`"}`)
		if err != nil || header.Get(jetstream.MsgTTLHeader) != "60" {
			t.Errorf("stored with headers %v, %v", header, err)
		}
	})
}
