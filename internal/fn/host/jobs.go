package host

import (
	"context"
	"maps"
	"slices"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/internal/fn/letter"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// A job is a trigger for the function's second consumer. Effects are jobs. The other jobs exist so
// that every dead letter of the function can be replayed. Their names have an underscore, which
// those of effects cannot have. Package letter names two more.
const jobReaction = "on_" // followed by a kind; the body is a custom.Transition

// addJob returns all with one more job. The job decides itself when to give up, so that the runtime does
// not retry it while it still runs.
func addJob[In any](all []spec.Op, name string, validate func([]byte) error, run func(context.Context, *spec.Request[In]) error) []spec.Op {
	op := spec.Op{Name: name, IDs: custom.JobKeys("key"), TextKey: true, Changes: true, Timeout: store.TriggerWindow, Validate: validate}
	op.Destination = func(body []byte) string { return destinationOf(name, body) }
	op.ChecksLimits = name == core.JobAwaited
	return append(all, spec.NewOp[In, struct{}](op, func(ctx context.Context, r *spec.Request[In]) (any, error) { return nil, run(ctx, r) }))
}

// destinationOf returns what a job waits for.
func destinationOf(job string, body []byte) string {
	var awaited core.Awaited
	if job == core.JobAwaited && json.Unmarshal(body, &awaited) == nil {
		return awaited.Destination()
	}
	return core.Awaited{Op: job, Body: body}.Destination()
}

// anyBody is the request of a job that decodes its body itself.
type anyBody = map[string]jsontext.Value

func (h *host) jobs() (all []spec.Op) {
	for _, name := range slices.Sorted(maps.Keys(h.def.Effects)) {
		effect := h.def.Effects[name]
		all = addJob(all, name, effect.Check, func(ctx context.Context, r *spec.Request[anyBody]) error {
			_, err := h.runEffect(ctx, effect, r.Origin.Cause, core.KeyOf(r.IDs[1]), r.Data)
			h.problems.delivered(r.Origin.Cause, core.Awaited{Op: name, Body: r.Data}.Name(), r.Header, err)
			return err
		})
	}
	all = addJob(all, core.JobAwaited, nil, h.await)
	add := func(name, what string, run func(ctx context.Context, id, key string, body []byte) error) {
		all = addJob(all, name, nil, func(ctx context.Context, r *spec.Request[anyBody]) error {
			err := run(ctx, r.Origin.Cause, core.KeyOf(r.IDs[1]), r.Data)
			h.problems.delivered(r.Origin.RequestID, what, r.Header, err)
			return err
		})
	}
	const replay = "a replayed dead letter"
	for _, r := range h.reactions {
		add(jobReaction+r.kind, replay, r.replay)
	}
	add(letter.JobUnreadable, replay, func(ctx context.Context, _, _ string, body []byte) error {
		var entry struct {
			Value []byte `json:"value"`
		}
		var messages []core.Message // a build of version 3 takes those with escaped keys to be malformed
		if json.Unmarshal(body, &entry) != nil || json.Unmarshal(entry.Value, &messages) != nil {
			return nil
		}
		return h.resend(ctx, slices.DeleteFunc(messages, func(m core.Message) bool { return isMalformed(&m) }))
	})
	add(letter.JobResend, replay, func(ctx context.Context, _, _ string, body []byte) error {
		var m core.Message
		if json.Unmarshal(body, &m) != nil || isMalformed(&m) {
			return wire.Invalid("", "the body is not a send")
		}
		return h.resend(ctx, []core.Message{m})
	})
	return all
}

// resend adds messages to the outbox again, with their old ids and a new time for retries.
func (h *host) resend(ctx context.Context, messages []core.Message) error {
	for i := range messages {
		messages[i].Created, messages[i].Hops = h.now(), 1
	}
	return h.enqueue(ctx, messages)
}

// runEffect makes one attempt at an effect. If the effect is running already, because its job was
// delivered again after a reconnect, runEffect waits for that attempt instead.
func (h *host) runEffect(ctx context.Context, effect *core.Effect, id, key string, body []byte) ([]byte, error) {
	result, err, _ := h.effects.Do(id, func() (any, error) {
		defer h.problems.ended(h.problems.began(running{kind: "the effect ", name: effect.Name, key: key, id: id, limit: effect.Timeout}))
		return effect.Run(ctx, id, key, body)
	})
	if err != nil && ctx.Err() != nil { // whatever the effect has made of that, it is no answer
		err = wire.Errorf(wire.Unavailable, "the replica has stopped during the attempt: %s", wire.AsError(err).Message)
	}
	return result.([]byte), err
}
