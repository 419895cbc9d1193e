// Package pending keeps track of a function's pending keys: the sends, fetches and results that wait in its
// bucket. Start with [Index]. Package lanes schedules them, and package host carries them out.
//
// The write that changes a record creates the keys. The write that ends a key's work replaces the key, on
// the condition that it is unchanged, so no op is applied twice however many replicas try. A lease keeps all
// but one replica from trying, because that would repeat fetches.
package pending

import (
	"cmp"
	"hash/crc32"
	"slices"
	"strconv"
	"strings"

	"github.com/go-json-experiment/json"

	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/wire"
)

// Route identifies a queue. Work on one route never waits for work on another.
type Route struct {
	Kind string // such as [wire.WaitingFetches]
	To   string // see [wire.WaitingWork]
}

// Routes that have no destination.
var (
	OwnSends    = Route{Kind: wire.WaitingSends}
	Results     = Route{Kind: wire.WaitingResults}
	Effects     = Route{Kind: wire.WaitingEffects}
	DeadLetters = Route{Kind: wire.WaitingDeadLetters}
)

// Work is a decoded pending key.
type Work struct {
	core.Message
	// Request is what the message asks for. Its ReplyTo is empty unless the message is a [core.JobAwaited].
	Request core.Awaited
}

// Decode returns false if value is not a message of the function.
func Decode(function string, value []byte) (Work, bool) {
	var m core.Message
	if json.Unmarshal(value, &m) != nil {
		return Work{}, false
	}
	return WorkOf(function, m)
}

// WorkOf returns false if m is malformed.
func WorkOf(function string, m core.Message) (Work, bool) {
	w := Work{Message: m}
	switch {
	case m.Queue != custom.Jobs(function):
		w.Request = core.Awaited{Function: m.Queue, Op: m.Op, Keys: m.Keys, Body: m.Body}
	case m.Op != core.JobAwaited:
		w.Request = core.Awaited{Op: m.Op, Body: m.Body}
	case json.Unmarshal(m.Body, &w.Request) != nil:
		return w, false
	}

	r := w.Request
	return w, isAddress(m.Queue, m.Op, m.Keys) && (r.Function == "" || isAddress(r.Function, r.Op, r.Keys))
}

func isAddress(queue, op string, tokens []string) bool {
	isInvalid := func(token string) bool {
		_, ok := wire.UnescapeKey(token)
		return !ok
	}
	return wire.ValidName(queue) && wire.ValidName(op) && len(tokens) > 0 && !slices.ContainsFunc(tokens, isInvalid)
}

// Route returns the queue for a function's work, and its lane there.
func (w Work) Route(function string) (route Route, lane string) {
	r := w.Request
	switch {
	case w.Failure != nil:
		return DeadLetters, w.Queue
	case r.Function == "" && r.Op == core.EffectFetch:
		return Route{wire.WaitingFetches, r.Destination()}, ""
	case r.Function == "":
		return Effects, r.Op
	case r.Function == function && w.IsResult():
		return Results, r.Keys[len(r.Keys)-1]
	case r.Function == function:
		return OwnSends, r.Keys[len(r.Keys)-1]
	case w.Op == core.JobAwaited: // a request carries one send, so only different senders can overlap
		return Route{wire.WaitingRequests, r.Function}, w.From + "." + r.Keys[0]
	}
	return Route{wire.WaitingSends, r.Function}, strconv.Itoa(int(crc32.ChecksumIEEE([]byte(r.Keys[0])) % triggerLanes))
}

// triggerLanes is the number of lanes that share the keys of another function. With a lane for each key,
// sends to many keys would be published one by one. With one lane, a busy key would delay all others.
const triggerLanes = 16

// Compare orders routes for display.
func (r Route) Compare(other Route) int {
	return cmp.Or(strings.Compare(r.Kind, other.Kind), strings.Compare(r.To, other.To))
}

// Prepare returns the work for the messages of one run of a handler.
//
// A send to another function is a trigger, unless it is ordered or has a result. It is then a request, whose
// reply shows that it was applied. Triggers and requests can overtake each other, so the run's other sends
// to the same record become requests too.
func Prepare(function string, messages []core.Message) ([]Work, error) {
	type record struct{ function, token string }
	needsRequests := map[record]bool{}

	all := make([]Work, len(messages))
	for i, m := range messages {
		w, ok := WorkOf(function, m)
		if !ok {
			return nil, wire.Errorf(wire.Internal, "the message for %s.%s is malformed, and nothing was stored", m.Queue, m.Op)
		}
		all[i] = w

		isRemote := w.Request.Function != "" && w.Request.Function != function
		if isRemote && (w.Ordered || w.Op == core.JobAwaited) {
			needsRequests[record{w.Request.Function, w.Request.Keys[0]}] = true
		}
	}

	for i := range all {
		w := &all[i]
		if !needsRequests[record{w.Queue, w.Keys[0]}] {
			continue
		}
		body, err := json.Marshal(w.Request)
		if err != nil {
			return nil, wire.Errorf(wire.Internal, "%s cannot be encoded, and nothing was stored", w.Request.Name()).Because(err)
		}
		w.Queue, w.Op, w.Keys, w.Body = custom.Jobs(function), core.JobAwaited, custom.JobKeys(w.From), body
	}
	return all, nil
}
