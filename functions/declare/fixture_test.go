package declare

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"muster/runtime"
	"muster/runtime/store"
	"muster/wire"
)

// fixture is the declare function on in-memory buckets. Tests call its handlers directly.
type fixture struct {
	*function
	wantedLog, reportedLog *store.Memory
}

func newFixture() *fixture {
	r := &fixture{wantedLog: store.NewMemory(wire.BucketWanted), reportedLog: store.NewMemory(wire.BucketReported)}
	r.function = &function{
		declarations:      store.New(r.wantedLog, codec, store.Config{EventType: runtime.Wanted.EventType}),
		declarationBucket: r.wantedLog,
		reportBucket:      r.reportedLog,
		rolloutBucket:     store.NewMemory(wire.BucketRollouts),
		now:               time.Now,
	}
	r.labelLog = store.NewMemory(wire.BucketLabels)
	r.labels = store.New(r.labelLog, labelCodec, store.Config{})
	return r
}

// handler is the signature of the non-blocking handlers: set, create, apply and view.
type handler[In any] func(context.Context, *runtime.Request[In], func(any, error))

// call passes a request to a handler and waits for the reply. ids are the hive and agent names.
func call[In any](t testing.TB, h handler[In], body In, ids ...string) (wire.Declaration, *wire.Error) {
	t.Helper()
	return awaitReply(t, startRequest(t, h, &runtime.Request[In]{IDs: ids, Body: body}))
}

// outcome is the result that a handler passed to its callback.
type outcome struct {
	reply any
	err   error
}

// startRequest passes a request to a handler and returns the channel that receives the outcome.
func startRequest[In any](t testing.TB, h handler[In], r *runtime.Request[In]) chan outcome {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	t.Cleanup(cancel)
	outcomes := make(chan outcome, 2) // capacity 2, so that awaitReply can detect a second reply
	h(ctx, r, func(reply any, err error) { outcomes <- outcome{reply, err} })
	return outcomes
}

// awaitReply waits for an outcome and decodes it. It fails the test on an internal error or if the
// handler has replied twice.
func awaitReply(t testing.TB, outcomes chan outcome) (d wire.Declaration, _ *wire.Error) {
	t.Helper()
	a := <-outcomes
	if len(outcomes) > 0 {
		t.Fatal("the handler replied twice")
	}
	if a.err != nil {
		e := wire.AsError(a.err)
		if e.Code == wire.Internal {
			t.Fatalf("internal error: %v", e)
		}
		return d, e
	}
	b := a.reply.(runtime.Appender).AppendJSON(nil)
	if err := json.Unmarshal(b, &d); err != nil {
		t.Fatalf("reply %s: %v", b, err)
	}
	return d, nil
}

func (r *fixture) mustSet(t testing.TB, hive, agent string, s wire.State) wire.Declaration {
	t.Helper()
	d, err := call(t, r.set, wire.Set{State: s}, hive, agent)
	if err != nil {
		t.Fatalf("set %s.%s %s: %v", hive, agent, s, err)
	}
	return d
}

// stored returns the raw value and revision of a hive's declaration.
func (r *fixture) stored(t testing.TB, hive string) (string, uint64) {
	t.Helper()
	rev, err := r.wantedLog.Last(context.Background(), hive)
	if err != nil {
		t.Fatal(err)
	}
	return string(rev.Value), rev.Revision
}

// mustDecode decodes a stored declaration. The empty string stands for an undeclared hive.
func mustDecode(t testing.TB, record string) *document {
	t.Helper()
	if record == "" {
		return codec.New()
	}
	d, err := decodeDocument([]byte(record))
	if err != nil {
		t.Fatalf("decode %.200s: %v", record, err)
	}
	return d
}

// applyToCopy applies changes to a copy of d, as the store does, and reports whether the copy
// changed. limit is the maximum size in bytes.
func applyToCopy(d *document, limit int, changes ...change) (*document, bool, error) {
	c := codec.Clone(d)
	changed, err := applyChanges(c, baseRevision, changes, limit)
	return c, changed, err
}

// encodeString returns the stored form of d without modifying d.
func encodeString(d *document) string { return string(codec.Encode(codec.Clone(d))) }

// agentStates lists the agents of d as space-separated name:state pairs.
func agentStates(d *document) string {
	var b strings.Builder
	for i, a := range d.agents {
		if i > 0 {
			b.WriteByte(' ')
		}
		b.WriteString(a.name + ":" + string(a.state))
	}
	return b.String()
}

// baseRevision is the revision at which applyToCopy assumes the document is stored.
const baseRevision = 7

// largeLimit is a size limit that no test document reaches.
const largeLimit = 1 << 20

func setTo(agent string, s wire.State) change { return change{agent: agent, state: s} }
func createAs(agent string, s wire.State) change {
	return change{agent: agent, state: s, isCreate: true}
}
