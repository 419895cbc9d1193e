// Package audit records who did what on a cluster of `muster server`. Nodes write with a [Recorder] and
// serve [ReadPage]; clients call [Merge].
//
// The audit has two kinds of source. The events streams already name the author of each change to a
// declaration, a rack or a custom function's record, so those requests need no further write.
// Everything else is in three streams of the users' account, which only nodes can write. Each
// stream has its own size limit, and keeps a limited number of entries for each user.
package audit

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-json-experiment/json"

	"muster/internal/custom"
	"muster/internal/server/role"
	"muster/runtime/payload"
	"muster/runtime/spec"
	"muster/wire"
)

// Entry is one action. It holds no part of a request's body.
type Entry struct {
	Time   time.Time `json:"time"`
	User   string    `json:"user"`            // as in a history; "" if unknown
	Action string    `json:"action"`          // such as secret.remove
	Target string    `json:"target,omitzero"` // the names in the request's subject
	Result string    `json:"result"`
}

// Results. A refusal is Refused, a colon and the cause.
const (
	OK        = "ok"
	Unchanged = "unchanged" // the request succeeded, and its reply says that it changed nothing
	Unknown   = "unknown"   // the request failed, but may have been applied in whole or in part
	Refused   = "refused"
)

// Class selects the stream of an entry.
type Class int

// Classes of entries. Repeats of a read or a refusal are recorded once per [repeatWindow].
const (
	Change Class = iota
	Read         // also a request that changed nothing
	Refusal
)

// routine lists the ops that running programs repeat by themselves. Only their refusals are recorded.
var routine = []string{
	"resolve.register", "resolve.heartbeat", "resolve.deregister", "resolve.announce", "file.put", "file.fetch", "registry.report", "registry.events",
	"registry.define", "registry.grow", "registry.send", "registry.subscribe",
}

// OfRequest describes a request that a built-in function has answered with either reply or failure.
// The entry has no Action if there is nothing to record.
func OfRequest(function string, op *spec.Op, in *spec.Inbound, reply any, failure *wire.Error) (class Class, e Entry) {
	isRefused := failure != nil && failure.Status() < 500 && !failure.Retryable()
	if op.Hot() && !isRefused { // its change is an event
		return class, e
	}
	action, result := function+"."+op.Name, OK
	switch {
	case isRefused:
		class, result = Refusal, Refused+": "+string(failure.Code)
	case slices.Contains(routine, action), isDryRun(op, in.Data):
		return class, e
	case failure != nil && (!op.Changes || failure.Details["outcome"] == wire.NotApplied):
		return class, e
	case failure != nil:
		result = Unknown
	case !op.Changes:
		class = Read
	case isUnchanged(reply):
		class, result = Read, Unchanged
	}
	ids := wire.SubjectIDs(nil, in.Subject, function, op.Name)
	if slices.ContainsFunc(ids, func(id string) bool { return !wire.ValidName(id) }) {
		ids = nil // it may be a secret that was typed in the wrong place
	}
	return class, Entry{User: in.Author(), Action: action, Target: strings.Join(ids, "/"), Result: result}
}

func isDryRun(op *spec.Op, body []byte) bool {
	var request struct {
		DryRun bool `json:"dry_run"`
	}
	return !op.TakesRaw() && json.Unmarshal(body, &request) == nil && request.DryRun
}

// isUnchanged reports whether a reply has "changed": false. Not all replies have that field.
func isUnchanged(reply any) bool {
	var fields struct {
		Changed *bool `json:"changed"`
	}
	data, err := payload.Encode(nil, reply)
	return err == nil && json.Unmarshal(data, &fields) == nil && fields.Changed != nil && !*fields.Changed
}

// ofEvent describes an event of the given stream, whose headers header returns. It returns no entry for
// the resolver's own writes.
func ofEvent(stream string, header func(name string) string, stored time.Time) (e Entry) {
	user, _ := wire.DecodeHeader(header(wire.HeaderCEAuthID)) // "" if it is malformed
	var bucket string
	var revision uint64
	if _, err := fmt.Sscan(header(wire.HeaderStreamSource), &bucket, &revision); err != nil {
		return e // it is not the copy of a write
	}
	e = Entry{Time: stored.UTC(), User: user, Action: eventActions[bucket], Target: header(wire.HeaderCESubject), Result: fmt.Sprint("revision ", revision)}
	if function, isCustom := strings.CutPrefix(stream, custom.EventStream("")); isCustom {
		// A custom function writes these headers itself, and could name any user.
		if e.Action = "function." + function + ".changed"; user != "" {
			e.User = wire.ByUnverified + strings.TrimPrefix(user, wire.ByUnverified)
		}
	} else if user == "" && header(wire.HeaderCEType) == wire.EventResolved {
		return Entry{}
	}
	return e.truncated()
}

var eventActions = map[string]string{
	wire.BucketStream(wire.BucketWanted): "hive.declared", wire.BucketStream(wire.BucketRacks): "rack.changed", wire.BucketStream(wire.BucketServices): "service.changed",
}

// maxField is the length in bytes to which the text of users is truncated.
const maxField = 200

func (e Entry) truncated() Entry {
	for _, field := range []*string{&e.User, &e.Target} {
		*field = strings.ToValidUTF8((*field)[:min(len(*field), maxField)], "")
	}
	return e
}

// Filter selects entries. Its zero value selects all.
type Filter struct {
	User  string    `json:"user,omitzero"` // as in an entry, or a role such as operator:alice
	Since time.Time `json:"since,omitzero"`
	Until time.Time `json:"until,omitzero"`
}

// matcher returns the filter's test. A user's entries include those that only claim its name.
func (f Filter) matcher() func(Entry) bool {
	names := []string{f.User}
	if r, err := role.Parse(f.User); err == nil {
		names = append(names, r.User())
	}
	return func(e Entry) bool {
		return (f.User == "" || slices.Contains(names, e.User) || slices.Contains(names, strings.TrimPrefix(e.User, wire.ByUnverified))) &&
			!e.Time.Before(f.Since) && (f.Until.IsZero() || e.Time.Before(f.Until))
	}
}
