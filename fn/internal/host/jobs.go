package host

import (
	"context"
	"maps"
	"slices"
	"strconv"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/fn/internal/core"
	"muster/internal/custom"
	"muster/runtime/spec"
	"muster/wire"
)

// A job is a trigger for the function's second consumer. Effects are jobs. The other jobs exist so
// that every dead letter of the function can be replayed. Their names have an underscore, which
// those of effects cannot have.
const (
	jobResend     = "failed_send"      // the body is a core.Message, which is sent again
	jobUnreadable = "unreadable_entry" // a replay only removes the dead letter
	jobReaction   = "on_"              // followed by a kind; the body is a custom.Transition
)

func (h *host) jobs() (all []spec.Op) {
	add := func(name, what string, run func(ctx context.Context, id, key string, body []byte) error) {
		op := spec.Op{Name: name, IDs: custom.JobKeys("key"), Changes: true}
		all = append(all, spec.NewOp[map[string]jsontext.Value, struct{}](op, func(ctx context.Context, r *spec.Request[map[string]jsontext.Value]) (any, error) {
			err := run(ctx, r.Origin.Cause, r.IDs[1], r.Data)
			h.problems.delivered(r.Origin.Cause, what, r.Header, err)
			return nil, err
		}))
	}
	for _, name := range slices.Sorted(maps.Keys(h.def.Effects)) {
		add(name, "the effect "+name, func(ctx context.Context, id, key string, body []byte) error {
			if err := h.def.Effects[name].Run(ctx, id, key, body); err != nil {
				return core.EffectError(err)
			}
			return nil
		})
	}
	const replay = "a replayed dead letter"
	for _, r := range h.reactions {
		add(jobReaction+r.kind, replay, r.replay)
	}
	add(jobUnreadable, replay, func(context.Context, string, string, []byte) error { return nil })
	add(jobResend, replay, func(ctx context.Context, _, _ string, body []byte) error {
		var m core.Message
		if json.Unmarshal(body, &m) != nil || isMalformed(&m) {
			return wire.Invalid("", "the body is not a send")
		}
		m.Created, m.Hops = h.now(), 1
		return h.enqueue(ctx, []core.Message{m})
	})
	return all
}

// deadJob returns a dead letter whose replay runs a job.
func (h *host) deadJob(job, id, key string, body jsontext.Value, e *wire.Error) core.Message {
	return core.Message{
		ID: id, Queue: custom.Jobs(h.def.Name), Op: job, Keys: custom.JobKeys(key), Body: body, Created: h.now(),
		Failure: &core.Failure{Code: e.Code, Message: e.Message},
	}
}

// failedSend returns the dead letter for a send that cannot be published. It is not under the
// target's subject, or a replay by an operator would bypass the function's permissions.
func (h *host) failedSend(m core.Message, e *wire.Error) core.Message {
	body, _ := json.Marshal(m) // m was decoded from JSON
	// The id differs for each failure, so that a replay that fails is not dropped as a duplicate.
	return h.deadJob(jobResend, m.ID+"-"+strconv.FormatInt(m.Created.UnixNano(), 36), m.Queue, body, e)
}

// unreadable returns the dead letter that preserves an entry of the outbox or a timer which cannot be
// decoded.
func (h *host) unreadable(entry wire.Revision) core.Message {
	body, _ := json.Marshal(map[string][]byte{"value": entry.Value}) // as base64
	e := wire.Errorf(wire.CorruptRecord, "key %s of bucket %s cannot be decoded, and was moved here", entry.Key, h.bucket.Bucket())
	revision := strconv.FormatUint(entry.Revision, 10)
	return h.deadJob(jobUnreadable, strconv.FormatInt(entry.Time.UnixNano(), 36)+"-"+revision, revision, body, e)
}
