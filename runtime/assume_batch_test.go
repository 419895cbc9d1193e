package runtime_test

import (
	"errors"
	"fmt"
	"strconv"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/synadia-io/orbit.go/jetstreamext"
	"golang.org/x/sync/errgroup"

	"muster/runtime/natstest"
)

// batchAssumptions cover JetStream's atomic batch publishing.
var batchAssumptions = map[string]assumption{
	"BatchIsStoredAtomically":       atomicBatch,
	"FailedBatchStoresNothing":      failedBatch,
	"BatchHasSuccessiveSequences":   successiveSequences,
	"BatchHoldsUpTo1000Messages":    batchLimit,
	"UnfinishedBatchStoresNothing":  unfinishedBatch,
	"ResentBatchWithAnIDIsRejected": batchTwice,
}

// batch stores messages atomically and returns the last message's sequence.
func (r *rawBucket) batch(t testing.TB, msgs ...*nats.Msg) (uint64, *jetstream.APIError) {
	t.Helper()
	if msgs[len(msgs)-1].Header.Get(jetstream.ExpectedLastSubjSeqHeader) != "" {
		r.settle(t)
	}
	ack, err := jetstreamext.PublishMsgBatch(within(t), r.js, msgs)
	if err == nil {
		return ack.Sequence, nil
	}
	api, ok := errors.AsType[*jetstream.APIError](err)
	if !ok {
		t.Fatalf("batch: %v", err)
	}
	return 0, api
}

func (r *rawBucket) has(t testing.TB, key string) bool {
	t.Helper()
	_, _, err := r.get(t, r.stream.CachedInfo().Config.Name, `{"last_by_subj":"`+r.subject(key)+`"}`)
	if err != nil && err.ErrorCode != 10037 {
		t.Fatal(err)
	}
	return err == nil
}

// idempotencyRecord returns a message like the one in which the store saves a request's outcome.
func (r *rawBucket) idempotencyRecord(id string) *nats.Msg {
	return r.message("_req."+id, "outcome", append(expecting(0), jetstream.MsgTTLHeader, "10m0s")...)
}

func atomicBatch(t *testing.T, r *rawBucket, key string) {
	seq := r.mustPublish(t, key, "1")
	last, err := r.batch(t, r.idempotencyRecord(key), r.message(key, "2", expecting(seq)...))
	if err != nil {
		t.Fatal(err)
	}
	_, header, _ := r.get(t, r.stream.CachedInfo().Config.Name, `{"last_by_subj":"`+r.subject("_req."+key)+`"}`)
	if header.Get(jetstream.MsgTTLHeader) != "10m0s" {
		t.Errorf("the idempotency record's headers: %v", header)
	}
	e, kvErr := keyValue(t, r.nc, testBucket.Name).Get(within(t), key)
	if kvErr != nil || e.Revision() != last || string(e.Value()) != "2" {
		t.Errorf("kv get: %v, %v; want revision %d", e, kvErr, last)
	}
}

func failedBatch(t *testing.T, r *rawBucket, key string) {
	seq := r.mustPublish(t, key, "1")
	if _, err := r.batch(t, r.idempotencyRecord(key+"1"), r.message(key, "2", expecting(seq-1)...)); !isConflict(err) {
		t.Errorf("a stale record in a batch got %v", err)
	}
	if r.has(t, "_req."+key+"1") {
		t.Error("the idempotency record of a failed batch is stored")
	}
	r.mustPublish(t, "_req."+key+"2", "outcome")
	if _, err := r.batch(t, r.idempotencyRecord(key+"2"), r.message(key, "2", expecting(seq)...)); !isConflict(err) {
		t.Errorf("an existing idempotency record got %v", err)
	}
	last, err := r.batch(t, r.idempotencyRecord(key+"3"), r.message(key, "2", expecting(seq)...)) // the failed batches do not block this one
	if err != nil || last <= seq {
		t.Errorf("the valid batch got %d, %v", last, err)
	}
}

// An idempotency record stores the record's revision as an offset from its own sequence, so no
// other message may come between the messages of a batch.
func successiveSequences(t *testing.T, r *rawBucket, key string) {
	var writers errgroup.Group
	for w := range 4 {
		writers.Go(func() error {
			for i := range 10 {
				var msgs []*nats.Msg
				own := fmt.Sprintf("%s-%d-%d", key, w, i)
				for m := range 5 {
					msgs = append(msgs, r.message(own, strconv.Itoa(m)))
				}
				last, apiErr := r.batch(t, msgs...)
				if apiErr != nil {
					return apiErr
				}
				r.mustPublish(t, key+"-between", "1")
				for seq := last - 4; seq <= last; seq++ {
					m, err := r.stream.GetMsg(within(t), seq)
					if err != nil {
						return err
					}
					if want := strconv.FormatUint(seq-(last-4), 10); m.Subject != r.subject(own) || string(m.Data) != want {
						return fmt.Errorf("sequence %d of the batch that ended at %d is %s %s", seq, last, m.Subject, m.Data)
					}
				}
			}
			return nil
		})
	}
	if err := writers.Wait(); err != nil {
		t.Error(err)
	}
}

// The store's batches hold at most 901 messages, which must be within the server's limit.
func batchLimit(t *testing.T, r *rawBucket, key string) {
	messages := func(n int) []*nats.Msg {
		msgs := make([]*nats.Msg, n)
		for i := range msgs {
			msgs[i] = r.message(fmt.Sprintf("%s.%d.%d", key, n, i), "1")
		}
		return msgs
	}
	if _, err := r.batch(t, messages(1000)...); err != nil {
		t.Errorf("1,000 messages: %v", err)
	}
	if _, err := r.batch(t, messages(1001)...); err == nil {
		t.Error("1,001 messages are accepted, so the store's limit can be raised")
	}
}

func unfinishedBatch(t *testing.T, r *rawBucket, key string) {
	p, err := jetstreamext.NewBatchPublisher(r.js)
	if err != nil {
		t.Fatal(err)
	}
	if err := p.AddMsg(r.message(key, "1")); err != nil {
		t.Fatal(err)
	}
	r.mustPublish(t, key+"-other", "1") // an open batch does not block other writes
	if r.has(t, key) {
		t.Error("a message of an unfinished batch is stored")
	}
	last, cerr := p.CommitMsg(within(t), r.message(key, "2"))
	if cerr != nil || last.BatchSize != 2 {
		t.Errorf("commit: %+v, %v", last, cerr)
	}
}

// Resending a batch with a message id within the deduplication window fails
// with a distinct error code.
func batchTwice(t *testing.T, r *rawBucket, key string) {
	send := func() (uint64, *jetstream.APIError) {
		return r.batch(t, r.idempotencyRecord(key), r.message(key, "1", append(expecting(0), jetstream.MsgIDHeader, "id-"+key)...))
	}
	if _, err := send(); err != nil {
		t.Fatal(err)
	}
	if _, err := send(); err == nil || err.ErrorCode != 10201 && err.ErrorCode != 10071 {
		t.Errorf("the second copy got %v, want 10201 or, once the id has expired, 10071", err)
	}
}

// The store resends a batch that was not acknowledged. The copy must conflict, and not be stored again.
func TestAssumeBatchSentTwice(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newRawBucket(t, natstest.Start(t).URL(), 1)
		send := func() (uint64, *jetstream.APIError) {
			return r.batch(t, r.idempotencyRecord("id"), r.message("key", "1", expecting(0)...))
		}
		if _, err := send(); err != nil {
			t.Fatal(err)
		}
		if _, err := send(); err == nil || err.ErrorCode != 10071 {
			t.Errorf("the second copy got %v, want 10071", err)
		}
	})
}
