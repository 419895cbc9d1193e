package runtime_test

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/natstest"
	"muster/runtime/store"
	"muster/wire"
)

// The acknowledgement of a publish is lost. The store finds out that the write succeeded.
func TestStoreRecoversFromALostAck(t *testing.T) {
	for name, from := range origins("key") {
		t.Run(name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) { recoversFromALostAck(t, "key", from) })
		})
	}
}

func recoversFromALostAck(t *testing.T, key string, from store.Origin) {
	l := newProxiedBus(t, natstest.Start(t).URL(), 1)
	before := update(t, l.store, key, store.Origin{}, add("a"))
	l.awaitPoll(t)
	lost, subject := 0, []byte(wire.KeySubject(testBucket.Name, key)+" ")
	l.proxy.OnClientBytes(func(b []byte) {
		switch {
		case lost == 0 && bytes.Contains(b, subject) && bytes.HasPrefix(b, []byte("HPUB")):
			lost++
			l.proxy.DropToClient(true)
		case bytes.Contains(b, []byte(wire.APIMessageGet(wire.BucketStream(testBucket.Name)))):
			l.proxy.DropToClient(false)
		}
	})
	r, err := l.store.Update(within(t), key, from, add("a"))
	l.proxy.OnClientBytes(nil)
	if err != nil {
		t.Fatal(err)
	}
	if lost != 1 {
		t.Fatal("no acknowledgement was lost")
	}
	wantChanged(t, r, tally{"a": 2})
	revs := history(t, l.log, key)
	if len(revs) != 2 || revs[0].Revision != before.Revision || revs[1].Revision != r.Revision {
		t.Errorf("stored %+v, want revisions %d and %d", revs, before.Revision, r.Revision)
	}
	wantChanged(t, update(t, l.store, key, store.Origin{}, add("a")), tally{"a": 3})
}

// No reply arrives before the store times out. It reports an unknown outcome, and the retry returns
// the first attempt's result.
func TestStoreRetryResolvesAnUnknownOutcome(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		l := newProxiedBus(t, natstest.Start(t).URL(), 1)
		update(t, l.store, "key", store.Origin{}, add("a"))
		from := request("key", "id", "body")
		subject := []byte(wire.KeySubject(testBucket.Name, "key") + " ")
		l.proxy.OnClientBytes(func(b []byte) {
			if bytes.Contains(b, subject) {
				l.proxy.DropToClient(true)
			}
		})
		_, err := l.store.Update(t.Context(), "key", from, add("a"))
		if e := wire.AsError(err); e.Details["outcome"] != wire.Unknown || !e.Code.Retryable() {
			t.Errorf("got %v with details %v, want a retryable error with an unknown outcome", err, e.Details)
		}
		l.proxy.OnClientBytes(nil)
		l.proxy.DropToClient(false)
		var r store.Result[tally]
		natstest.Eventually(t, limit, "the retry succeeds", func() bool {
			r, err = l.store.Update(t.Context(), "key", from, add("a"))
			return err == nil
		})
		wantChanged(t, r, tally{"a": 2})
		wantWrites(t, l.log, "key", 0, 2)
	})
}

func TestStoreNotConnected(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		l := newProxiedBus(t, natstest.Start(t).URL(), 1)
		update(t, l.store, "known", store.Origin{}, add("a"))
		l.proxy.Cut()
		natstest.Eventually(t, limit, "the connection is gone", func() bool { return !l.bus.Conn().IsConnected() })
		l.wantUnavailable(t, wire.NotConnected, 0)
		l.proxy.Heal()
		l.awaitRecovery(t, "known")
		wantDoc(t, view(t, l.store, "known"), tally{"a": 1, "back": 1})
	})
}

func TestStoreServesAsSoonAsItHasReconnected(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		l := newProxiedBus(t, natstest.Start(t).URL(), 1)
		update(t, l.store, "known", store.Origin{}, add("a"))
		reconnected := l.bus.Conn().StatusChanged(nats.CONNECTED)
		l.proxy.Cut()
		natstest.Eventually(t, limit, "a poll has failed", func() bool { return l.log.LastPoll().Err != nil })
		l.proxy.Heal()
		<-reconnected
		wantChanged(t, update(t, l.store, "known", store.Origin{}, add("a")), tally{"a": 2})
	})
}

func TestStoreStartsBeforeItsServer(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Reserve(t)
		log := connect(t, node.URL(), 1).Bucket(testBucket)
		_, err := newStore(log).Update(t.Context(), "key", store.Origin{}, add("a"))
		wantError(t, err, wire.Unavailable, "reason", wire.NotConnected)
		node.Up()
		awaitUsable(t, log)
		wantChanged(t, update(t, newStore(log), "key", store.Origin{}, add("a")), tally{"a": 1})
	})
}

func TestStoreJetStreamDisabled(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		l := newProxiedBus(t, node.URL(), 1)
		update(t, l.store, "known", store.Origin{}, add("a"))
		l.awaitPoll(t)
		node.DisableJetStream()
		l.wantUnavailable(t, wire.JetStreamUnavailable, outageLimit)
		l.wantUnavailable(t, wire.JetStreamUnavailable, outageLimit)
		node.EnableJetStream()
		l.awaitRecovery(t, "known")
		wantDoc(t, view(t, l.store, "known"), tally{"a": 1, "back": 1})
	})
}

func TestStoreNotPermitted(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t, natstest.With(func(o *server.Options) {
			o.Users = []*server.User{{Username: "all", Password: "p"}, {Username: "some", Password: "p", Permissions: &server.Permissions{
				Publish: &server.SubjectPermission{Deny: []string{wire.BucketSubjects(testBucket.Name)}},
			}}}
		}))
		url := func(user string) string { return "nats://" + user + ":p@" + node.URL()[len("nats://"):] }
		update(t, newStore(bucketOf(t, connect(t, url("all"), 1), testBucket)), "key", store.Origin{}, add("a"))
		s := newStore(bucketOf(t, connect(t, url("some"), 1), testBucket))
		for _, from := range origins("key") {
			began := time.Now()
			_, err := s.Update(t.Context(), "key", from, add("a"))
			wantError(t, err, wire.Unavailable, "reason", wire.PermissionDenied)
			wantWithin(t, began, outageLimit, "the error")
		}
		wantDoc(t, view(t, s, "key"), tally{"a": 1})
	})
}

func TestStoreBucketDeleted(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		l := newProxiedBus(t, natstest.Start(t).URL(), 1)
		bucketDeleted(t, l, func() {
			l.wantUnavailable(t, wire.BucketMissing, outageLimit)
			l.wantUnavailable(t, wire.BucketMissing, 0) // the store has already detected the missing bucket
		})
	})
}

// bucketDeleted deletes the bucket, calls whileMissing, and checks that a recreated bucket works.
func bucketDeleted(t *testing.T, l *proxiedBus, whileMissing func()) {
	js := jetStream(t, l.operator)
	for range 10 {
		update(t, l.store, "known", request("known", nuidNext(), "body"), add("a"))
	}
	config := deleteBucket(t, l, js)
	whileMissing()
	makeBucket(t, js, config)
	awaitUsable(t, l.log)
	if r := view(t, l.store, "known"); r.Revision != 0 {
		t.Errorf("the recreated bucket shows revision %d", r.Revision)
	}
	wantChanged(t, update(t, l.store, "known", store.Origin{}, add("b")), tally{"b": 1})
}

// deleteBucket deletes the bucket directly and returns its config, so that it can be recreated.
func deleteBucket(t *testing.T, l *proxiedBus, js jetstream.JetStream) jetstream.StreamConfig {
	t.Helper()
	stream := wire.BucketStream(testBucket.Name)
	s, err := js.Stream(within(t), stream)
	if err != nil {
		t.Fatal(err)
	}
	l.awaitPoll(t)
	if err := js.DeleteStream(within(t), stream); err != nil {
		t.Fatal(err)
	}
	return s.CachedInfo().Config
}

func makeBucket(t *testing.T, js jetstream.JetStream, config jetstream.StreamConfig) jetstream.KeyValue {
	t.Helper()
	// the server may still be removing the old files
	natstest.Eventually(t, limit, "the bucket is recreated", func() bool {
		_, err := js.CreateStream(within(t), config)
		return err == nil
	})
	kv, err := js.KeyValue(within(t), testBucket.Name)
	if err != nil {
		t.Fatal(err)
	}
	return kv
}

// The bucket is recreated after the store has detected its deletion, so revision numbers repeat.
func TestStoreBucketRecreated(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		l := newProxiedBus(t, natstest.Start(t).URL(), 1)
		js := jetStream(t, l.operator)
		old := update(t, l.store, "key", store.Origin{}, set("old", 1))
		config := deleteBucket(t, l, js)
		natstest.Eventually(t, limit, "the bucket is known to be missing", func() bool {
			_, err := l.store.View(t.Context(), "key")
			return wire.AsError(err).Details["reason"] == wire.BucketMissing
		})
		kv := makeBucket(t, js, config)
		if revision, err := kv.PutString(within(t), "key", `{"new":1}`); err != nil || revision != old.Revision {
			t.Fatalf("put: revision %d, %v; the test needs revision %d again", revision, err, old.Revision)
		}
		awaitUsable(t, l.log)
		wantChanged(t, update(t, l.store, "key", store.Origin{}, set("more", 1)), tally{"new": 1, "more": 1})
	})
}

// A write while disconnected fails immediately. It does not first wait for the position of the
// events stream.
func TestWrite_FailsImmediatelyWhileDisconnected(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		l := newProxiedBus(t, natstest.Start(t).URL(), 1)
		update(t, l.store, "k", store.Origin{}, add("a"))
		l.proxy.Cut()
		natstest.Eventually(t, limit, "the connection is gone", func() bool { return !l.bus.Conn().IsConnected() })
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		_, err := l.log.Write(ctx, []store.Entry{{Key: "k", Value: []byte("{}")}})
		wantError(t, err, wire.Unavailable, "reason", wire.NotConnected)
	})
}

// Otherwise a change that is based on a record of the old bucket could overwrite a record with the
// same revision number in the new one.
func TestMissingBucketInvalidatesEarlierReads(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		l := newProxiedBus(t, natstest.Start(t).URL(), 1)
		update(t, l.store, "key", store.Origin{}, set("old", 1))
		before := l.log.Epoch()
		deleteBucket(t, l, jetStream(t, l.operator))
		natstest.Eventually(t, limit, "the bucket is known to be missing", func() bool {
			e := l.log.Usable()
			return e != nil && wire.AsError(e).Details["reason"] == wire.BucketMissing
		})
		if l.log.Epoch() == before {
			t.Error("the epoch is that of the old bucket")
		}
	})
}
