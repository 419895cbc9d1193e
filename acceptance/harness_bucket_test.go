package acceptance

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/natstest"
)

// bucket gives a test direct access to a JetStream KV bucket, bypassing Muster, as an operator has
// with `nats kv`. Its methods fail the test on any error.
type bucket struct {
	t  testing.TB
	kv jetstream.KeyValue
	js jetstream.JetStream
}

// wantedBucket opens muster_wanted, the bucket of declarations.
func wantedBucket(t testing.TB, nc *nats.Conn) bucket {
	t.Helper()
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(30*time.Second))
	if err != nil {
		t.Fatalf("set up JetStream: %v", err)
	}
	kv, err := js.KeyValue(testContext(t), "muster_wanted")
	if err != nil {
		t.Fatalf("bind bucket muster_wanted: %v", err)
	}
	return bucket{t, kv, js}
}

// testContext returns a context for one JetStream call. It ends after 30 s or with the test.
func testContext(t testing.TB) context.Context {
	c, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	t.Cleanup(cancel)
	return c
}

// put writes a value and returns its revision.
func (b bucket) put(key, value string) uint64 {
	b.t.Helper()
	rev, err := b.kv.Put(testContext(b.t), key, []byte(value))
	if err != nil {
		b.t.Fatalf("put %s: %v", key, err)
	}
	return rev
}

// remove deletes a key, or purges it if purge is set, and returns the revision of the tombstone.
func (b bucket) remove(key string, purge bool) uint64 {
	b.t.Helper()
	remove := b.kv.Delete
	if purge {
		remove = b.kv.Purge
	}
	if err := remove(testContext(b.t), key); err != nil {
		b.t.Fatalf("remove %s (purge %t): %v", key, purge, err)
	}
	return b.lastMessage(key).Sequence
}

// lastMessage returns the last message stored for a key, which may be a tombstone. It returns nil
// if there is none.
func (b bucket) lastMessage(key string) *jetstream.RawStreamMsg {
	b.t.Helper()
	m, err := b.stream().GetLastMsgForSubject(testContext(b.t), "$KV."+b.kv.Bucket()+"."+key)
	if errors.Is(err, jetstream.ErrMsgNotFound) {
		return nil
	}
	if err != nil {
		b.t.Fatalf("read %s: %v", key, err)
	}
	return m
}

// value returns the current value of a key and its revision.
func (b bucket) value(key string) (string, uint64) {
	b.t.Helper()
	e, err := b.kv.Get(testContext(b.t), key)
	if err != nil {
		b.t.Fatalf("get %s: %v", key, err)
	}
	return string(e.Value()), e.Revision()
}

// history returns every stored revision of a key, oldest first. A lagging follower may serve the
// history, so it retries until the result includes the stream leader's latest revision.
func (b bucket) history(key string) (all []jetstream.KeyValueEntry) {
	b.t.Helper()
	natstest.Eventually(b.t, startLimit, "the history of "+key+" has its last revision", func() bool {
		last := b.lastMessage(key)
		var err error
		if all, err = b.kv.History(testContext(b.t), key); err != nil && !errors.Is(err, jetstream.ErrKeyNotFound) {
			b.t.Fatalf("history of %s: %v", key, err)
		}
		return last == nil || len(all) > 0 && all[len(all)-1].Revision() >= last.Sequence
	})
	return all
}

// keys returns the live keys under a prefix, according to the stream leader. The prefix must be
// empty or end with a dot.
func (b bucket) keys(prefix string) (all []string) {
	b.t.Helper()
	subjectPrefix := "$KV." + b.kv.Bucket() + "."
	info, err := b.stream().Info(testContext(b.t), jetstream.WithSubjectFilter(subjectPrefix+prefix+">"))
	if err != nil {
		b.t.Fatalf("list keys: %v", err)
	}
	for subject := range info.State.Subjects {
		key := strings.TrimPrefix(subject, subjectPrefix)
		if m := b.lastMessage(key); m != nil && len(m.Data) > 0 { // tombstones have no data
			all = append(all, key)
		}
	}
	return all
}

// stream returns the stream that backs the bucket.
func (b bucket) stream() jetstream.Stream {
	b.t.Helper()
	s, err := b.js.Stream(testContext(b.t), "KV_"+b.kv.Bucket())
	if err != nil {
		b.t.Fatalf("get the bucket's stream: %v", err)
	}
	return s
}

// equalJSON reports whether a and b have the same JSON encoding.
func equalJSON(t testing.TB, a, b any) bool {
	t.Helper()
	jsonA, err := json.Marshal(a)
	if err != nil {
		t.Fatal(err)
	}
	jsonB, err := json.Marshal(b)
	if err != nil {
		t.Fatal(err)
	}
	return bytes.Equal(jsonA, jsonB)
}
