package registry

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"muster/internal/custom"
	"muster/internal/fn/backlog"
	"muster/internal/health"
	"muster/runtime"
	"muster/runtime/server"
	"muster/runtime/spec"
	"muster/wire"
)

// This file has the ops that inspect one function. They read only its entry and its streams, so they
// work while it is down. The function wrote those streams, so they may hold anything.

func (r *registry) inspectOps() []runtime.Op {
	op := func(name, description string) runtime.Op {
		return runtime.Op{
			Name: name, Description: description, IDs: []string{"function"}, Added: true, Codes: []wire.Code{wire.RecordNotFound},
			Command: spec.Command{Hidden: true}, // see muster function
		}
	}
	return []runtime.Op{
		runtime.NewOp[struct{}, wire.FunctionStatus](op("status", "show a custom function's replicas, storage, queues and schedules"), r.status),
		runtime.NewOp[wire.FunctionHistoryQuery, wire.FunctionHistory](op("history", "list the changes to a custom function's records, newest first"), r.history),
		runtime.NewOp[wire.FunctionTimersQuery, wire.FunctionTimers](op("timers", "list a custom function's timers and ticks, soonest first"), r.waitingTimers),
	}
}

func errNoFunction(function string) error {
	return wire.Errorf(wire.RecordNotFound, "there is no function %s; see %s", function, listCommand)
}

// checkQuery validates a request for up to limit items of a key, or of all keys if key is "". It
// returns the subject token that selects those keys, and the limit with its default applied.
func checkQuery(function, key string, limit int) (token string, _ int, err error) {
	switch err := checkName(function); {
	case err != nil:
		return "", 0, err
	case limit < 0 || limit > wire.InspectMax:
		return "", 0, wire.Invalid("limit", "limit must be 1 to %d", wire.InspectMax)
	case limit == 0:
		limit = wire.InspectDefault
	}
	if key == "" {
		return "*", limit, nil
	}
	return wire.EscapeKey(key), limit, wire.CheckKey("key", key)
}

// maxLabel limits a name or a key that a function has stored. A full page of items with several of
// them fits in a message, even if every byte must be escaped.
const maxLabel = wire.KeyMax

// label returns text from a function's streams in a form that any reply can hold.
func label(text string) string {
	return strings.ToValidUTF8(wire.OneLine(text[:min(len(text), maxLabel)]), "")
}

// keyOf returns the key for a token, or the token if it was written by hand and stands for none.
func keyOf(token string) string {
	if key, ok := wire.UnescapeKey(token); ok {
		return key
	}
	return label(token)
}

func (r *registry) status(ctx context.Context, req *runtime.Request[struct{}]) (any, error) {
	function := req.IDs[0]
	if err := checkName(function); err != nil {
		return nil, err
	}
	states, err := r.hostedStates(ctx, function)
	if err != nil {
		return nil, err
	}
	s, err := r.statusOf(ctx, function, states[function], true)
	if err != nil {
		return nil, err
	}
	if s.Function == "" {
		return nil, errNoFunction(function)
	}

	// A function is not healthy while a part of its status is unknown.
	note := func(what string, err error) {
		if err != nil {
			s.Problems = append(s.Problems, fmt.Sprintf("cannot read its %s: %s", what, wire.AsError(err).Message))
		}
	}
	var oldestLetter uint64
	s.DeadLetters, oldestLetter, err = r.countDeadLetters(ctx, function)
	note("dead letters", err)
	ticks := soonest{limit: wire.InspectMax}
	note("schedules", r.addTicks(ctx, function, "", &ticks))
	s.Schedules = ticks.timers
	s.State, s.See = assess(s, oldestLetter)
	return s, nil
}

// assess returns a function's state, and the command that helps most with it.
func assess(s wire.FunctionStatus, oldestLetter uint64) (state, command string) {
	state = s.CustomFunction.State()
	if state == wire.FunctionHealthy && s.DeadLetters > 0 {
		state = wire.FunctionDeadLetters
	}
	switch {
	case state == wire.FunctionHealthy:
		return state, "muster function history " + s.Function
	case state == wire.FunctionPaused:
		return state, resumeCommand(s.Function)
	case state != wire.FunctionSilent && health.Quota{Used: s.Bytes, Limit: s.MaxBytes}.NearlyFull():
		return state, custom.QuotaCommand(s.Function)
	case state != wire.FunctionSilent && oldestLetter != 0:
		return state, fmt.Sprint("muster dead show ", oldestLetter)
	case s.Deployment != nil && (state == wire.FunctionSilent || !slices.ContainsFunc(s.Waiting, hasCause)):
		return state, "muster function logs " + s.Function
	case state != wire.FunctionSilent:
		return state, "" // its problems say what to do, and muster status would refer back here
	}
	return state, "muster status" // it shows a failure of the function's host, its app or NATS
}

// hasCause reports whether status itself explains why work waits, which the function's log would not.
func hasCause(w wire.WaitingWork) bool { return w.Cause != "" }

// maxDeadSubjects is the most subjects whose dead letters are counted one by one.
const maxDeadSubjects = 10_000

// countDeadLetters also returns the number of the function's oldest dead letter, or 0.
func (r *registry) countDeadLetters(ctx context.Context, function string) (count, oldest uint64, err error) {
	for _, queue := range []string{function, custom.Jobs(function)} {
		filter := wire.DeadSubject(wire.TriggersOf(queue))
		first, err := r.nextMessage(ctx, wire.StreamDead, filter, 0)
		if err != nil {
			return count, oldest, err
		} else if first.Revision == 0 {
			continue
		}
		if oldest == 0 || first.Revision < oldest {
			oldest = first.Revision
		}
		n, _, err := r.deadSubjects(ctx, filter, math.MaxInt32) // counts the subjects without listing any
		if err == nil && n <= maxDeadSubjects {
			_, n, err = r.deadSubjects(ctx, filter, 0)
		}
		if count += n; err != nil {
			return count, oldest, err
		}
	}
	return count, oldest, nil
}

// deadSubjects returns the number of subjects that match filter, and the number of dead letters on
// those from offset on.
func (r *registry) deadSubjects(ctx context.Context, filter string, offset int) (subjects, letters uint64, err error) {
	var info struct {
		server.Position
		Total uint64 `json:"total"`
	}
	body := fmt.Appendf(nil, `{"subjects_filter":%q,"offset":%d}`, filter, offset)
	if err = r.bus.Account().Link().Ask(ctx, wire.APIStreamInfo(wire.StreamDead), body, &info); err == nil && info.Error != nil {
		err = info.Error
	}
	if err != nil {
		return 0, 0, server.AsUnavailable("stream "+wire.StreamDead, err)
	}
	for _, n := range info.State.Subjects {
		letters += n
	}
	return info.Total, letters, nil
}

// nextMessage is like [kv.Account.Next], but the result has no headers and its Key is the whole
// subject. A stream that does not exist has no messages.
func (r *registry) nextMessage(ctx context.Context, stream, filter string, after uint64) (wire.Revision, error) {
	m, err := backlog.Next(ctx, r.bus.Account(), stream, filter, after)
	return m.Revision, err
}
