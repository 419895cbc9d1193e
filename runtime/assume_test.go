package runtime_test

import (
	"errors"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// The assume_*_test.go files test each assumption that Muster makes about NATS, without involving
// Muster's own logic. After a NATS upgrade, they show which assumptions no longer hold. A failure
// is not necessarily a bug, but the code that relies on the assumption must be reviewed.

// rawBucket accesses a Muster bucket through the plain JetStream protocol.
type rawBucket struct {
	nc     *nats.Conn
	js     jetstream.JetStream
	stream jetstream.Stream
	copies int // the stream's replica count
}

func newRawBucket(t *testing.T, url string, copies int) *rawBucket {
	t.Helper()
	bucketOf(t, connect(t, url, copies), testBucket) // creates the bucket
	r := &rawBucket{nc: natstest.Connect(t, url), copies: natstest.Copies(url, copies)}
	r.js = jetStream(t, r.nc)
	var err error
	if r.stream, err = r.js.Stream(within(t), wire.BucketStream(testBucket.Name)); err != nil {
		t.Fatal(err)
	}
	return r
}

func (r *rawBucket) subject(key string) string { return wire.KeySubject(testBucket.Name, key) }

// message builds a write to key. headers holds alternating names and values.
func (r *rawBucket) message(key, value string, headers ...string) *nats.Msg {
	m := nats.NewMsg(r.subject(key))
	m.Data = []byte(value)
	for i := 0; i < len(headers); i += 2 {
		m.Header.Set(headers[i], headers[i+1])
	}
	return m
}

// publish stores a value under key and returns its sequence or the API's error.
func (r *rawBucket) publish(t testing.TB, key, value string, headers ...string) (uint64, *jetstream.APIError) {
	t.Helper()
	reply, err := r.nc.RequestMsgWithContext(within(t), r.message(key, value, headers...))
	if err != nil {
		t.Fatalf("publish to %s: %v", key, err)
	}
	return decodeAck(t, reply)
}

func decodeAck(t testing.TB, reply *nats.Msg) (uint64, *jetstream.APIError) {
	t.Helper()
	var ack struct {
		Error *jetstream.APIError `json:"error"`
		Seq   uint64              `json:"seq"`
	}
	if err := json.Unmarshal(reply.Data, &ack); err != nil {
		t.Fatalf("acknowledgement %q: %v", reply.Data, err)
	}
	return ack.Seq, ack.Error
}

// settle waits until the server no longer counts any acknowledged write as in flight. In a cluster,
// the leader acknowledges a write before it clears the write's in-flight state, and it does both
// before it processes the next write. In between, a correct compare-and-set fails with error 10164.
func (r *rawBucket) settle(t testing.TB) {
	t.Helper()
	if r.copies > 1 {
		r.mustPublish(t, "settle", "1")
	}
}

// mustPublish stores a value and returns its sequence.
func (r *rawBucket) mustPublish(t testing.TB, key, value string, headers ...string) uint64 {
	t.Helper()
	if slices.Contains(headers, jetstream.ExpectedLastSubjSeqHeader) {
		r.settle(t)
	}
	seq, err := r.publish(t, key, value, headers...)
	if err != nil {
		t.Fatalf("publish to %s: %v", key, err)
	}
	return seq
}

// expecting returns the header of a compare-and-set write that expects the key to be at seq.
func expecting(seq uint64) []string {
	return []string{jetstream.ExpectedLastSubjSeqHeader, strconv.FormatUint(seq, 10)}
}

// get reads a message from the stream's leader, as Muster does.
func (r *rawBucket) get(t testing.TB, stream, body string) (seq uint64, header nats.Header, apiErr *jetstream.APIError) {
	t.Helper()
	reply, err := r.nc.RequestWithContext(within(t), wire.APIMessageGet(stream), []byte(body))
	if err != nil {
		t.Fatalf("get %s from %s: %v", body, stream, err)
	}
	var got struct {
		Error   *jetstream.APIError `json:"error"`
		Message struct {
			Seq    uint64 `json:"seq"`
			Header []byte `json:"hdrs"`
		} `json:"message"`
	}
	if err := json.Unmarshal(reply.Data, &got); err != nil {
		t.Fatalf("reply %q: %v", reply.Data, err)
	}
	if len(got.Message.Header) > 0 {
		if header, err = nats.DecodeHeadersMsg(got.Message.Header); err != nil {
			t.Fatal(err)
		}
	}
	return got.Message.Seq, header, got.Error
}

// isConflict reports whether err is one of the two errors for a failed compare-and-set.
func isConflict(err *jetstream.APIError) bool {
	return err != nil && (err.ErrorCode == 10071 || err.ErrorCode == 10164)
}

// An assumption is a test that must pass on one server and on three. key is reserved for its use.
type assumption func(t *testing.T, r *rawBucket, key string)

var assumptions = []map[string]assumption{
	writeAssumptions, readAssumptions, batchAssumptions, ttlAssumptions, consumerAssumptions,
}

func TestAssumeOfOneServer(t *testing.T) {
	tier.Slow(t)
	for _, list := range assumptions {
		for name, run := range list {
			t.Run(name, func(t *testing.T) {
				natstest.FakeTime(t, func(t *testing.T) {
					r := newRawBucket(t, natstest.Start(t).URL(), 1)
					r.firstWrite(t)
					run(t, r, name)
				})
			})
		}
	}
}

// firstWrite waits until the stream accepts writes. The first write that expects a sequence must run
// alone, because it creates a map that nats-server 2.15.2 reads without a lock.
func (r *rawBucket) firstWrite(t *testing.T) {
	natstest.Eventually(t, limit, "the stream accepts writes", func() bool {
		_, err := r.nc.RequestMsgWithContext(within(t), r.message("first", "1", expecting(0)...))
		return err == nil
	})
}

var writeAssumptions = map[string]assumption{
	"StaleWriteIsAConflict":                staleWrite,
	"OneOfManyWritersWins":                 oneWins,
	"CreateNeedsTheMarkersSequence":        overMarker,
	"MessageIDDoesNotMakeAWriteIdempotent": messageID,
	"KVMarkersHaveAHeader":                 markerHeaders,
	"LibraryMissesConflictsOfACreate":      libraryMisses,
}

func staleWrite(t *testing.T, r *rawBucket, key string) {
	seq := r.mustPublish(t, key, "1")
	for _, stale := range []uint64{0, seq - 1, seq + 1} {
		_, err := r.publish(t, key, "2", expecting(stale)...)
		if err == nil || err.ErrorCode != 10071 && (r.copies == 1 || err.ErrorCode != 10164) {
			t.Errorf("a write that expects revision %d instead of %d got %v", stale, seq, err)
		}
	}
	if next := r.mustPublish(t, key, "2", expecting(seq)...); next <= seq {
		t.Errorf("sequence %d after %d", next, seq)
	}
}

func oneWins(t *testing.T, r *rawBucket, key string) {
	last := uint64(0)
	for range 10 {
		var mu sync.Mutex
		var won []uint64
		var others sync.WaitGroup
		for w := range 16 {
			others.Go(func() {
				seq, err := r.publish(t, key, strconv.Itoa(w), expecting(last)...)
				mu.Lock()
				defer mu.Unlock()
				switch {
				case err == nil:
					won = append(won, seq)
				case err.ErrorCode == 10164 && r.copies == 1, !isConflict(err):
					t.Errorf("a loser got %v", err)
				}
			})
		}
		others.Wait()
		if len(won) != 1 {
			t.Fatalf("%d writers that expected revision %d succeeded, want 1", len(won), last)
		}
		last = won[0]
		r.settle(t)
	}
}

func overMarker(t *testing.T, r *rawBucket, key string) {
	kv := keyValue(t, r.nc, testBucket.Name)
	r.mustPublish(t, key, "1")
	for _, remove := range []func() error{
		func() error { return kv.Delete(within(t), key) },
		func() error { return kv.Purge(within(t), key) },
	} {
		if err := remove(); err != nil {
			t.Fatal(err)
		}
		marker, _, err := r.get(t, r.stream.CachedInfo().Config.Name, `{"last_by_subj":"`+r.subject(key)+`"}`)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := r.publish(t, key, "2", expecting(0)...); !isConflict(err) {
			t.Errorf("a create over a marker got %v", err)
		}
		r.mustPublish(t, key, "2", expecting(marker)...)
	}
}

// A create that loses a race over a delete marker sometimes fails with a bare error 10164, which
// does not match the client library's ErrKeyExists.
func libraryMisses(t *testing.T, _ *rawBucket, _ string) {
	bare := &jetstream.APIError{Code: 400, ErrorCode: 10164}
	if errors.Is(bare, jetstream.ErrKeyExists) {
		t.Error("errors.Is(ErrKeyExists) matches 10164")
	}
	if !errors.Is(&jetstream.APIError{Code: 400, ErrorCode: 10071}, jetstream.ErrKeyExists) {
		t.Error("errors.Is(ErrKeyExists) does not match 10071")
	}
}

// A message id cannot replace an idempotency record: a repeated write behaves differently on one
// server and on three.
func messageID(t *testing.T, r *rawBucket, key string) {
	headers := append(expecting(0), jetstream.MsgIDHeader, "id-"+key)
	began := time.Now()
	seq := r.mustPublish(t, key, "1", headers...)
	again, err := r.publish(t, key, "1", headers...)
	switch {
	case time.Since(began) >= r.stream.CachedInfo().Config.Duplicates && len(key) < 200:
		messageID(t, r, key+"x") // the server may have forgotten the id in between
	case r.copies == 1 && (err == nil || err.ErrorCode != 10071):
		t.Errorf("a repeated id on one server got %d, %v; want 10071", again, err)
	case r.copies > 1 && (err != nil || again != seq):
		t.Errorf("a repeated id on three servers got %d, %v; want a duplicate of %d", again, err, seq)
	}
}

func markerHeaders(t *testing.T, r *rawBucket, key string) {
	kv := keyValue(t, r.nc, testBucket.Name)
	for want, remove := range map[string]func() error{
		"DEL":   func() error { return kv.Delete(within(t), key) },
		"PURGE": func() error { return kv.Purge(within(t), key) },
	} {
		if err := remove(); err != nil {
			t.Fatal(err)
		}
		_, header, err := r.get(t, r.stream.CachedInfo().Config.Name, `{"last_by_subj":"`+r.subject(key)+`"}`)
		if err != nil || header.Get("KV-Operation") != want {
			t.Errorf("the marker has headers %v, %v; want KV-Operation %s", header, err, want)
		}
	}
}

// The error codes on which Muster branches are those that the server defines.
func TestAssumeErrorCodes(t *testing.T) {
	t.Parallel()
	for want, is := range map[int]server.ErrorIdentifier{
		10037: server.JSNoMessageFoundErr,
		10059: server.JSStreamNotFoundErr,
		10071: server.JSStreamWrongLastSequenceErrF,
		10164: server.JSStreamWrongLastSequenceConstantErr,
		10166: server.JSMessageTTLDisabledErr,
		10174: server.JSAtomicPublishDisabledErr,
		10176: server.JSAtomicPublishIncompleteBatchErr,
		10210: server.JSAtomicPublishTooManyInflight,
		10158: server.JSStreamDuplicateMessageConflict,
		10201: server.JSAtomicPublishContainsDuplicateMessageErr,
		// storage is exhausted
		10002: server.JSAccountResourcesExceededErr,
		10023: server.JSInsufficientResourcesErr,
		10047: server.JSStorageResourcesExceededErr,
		10077: server.JSStreamStoreFailedF,
	} {
		if int(is) != want {
			t.Errorf("the server's code is %d, Muster expects %d", is, want)
		}
	}
}
