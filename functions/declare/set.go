package declare

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file implements the set, create, apply and view ops, which write and read a hive's
// declaration. set adds or changes one agent, create adds one only if it is absent or destroyed,
// and apply sets several atomically.
//
// The handlers do not block, and call respond exactly once. A request's IDs are the names in its
// NATS subject: the hive, and for set and create also the agent.

func (f *function) set(ctx context.Context, r *spec.Request[wire.Set], respond func(any, error)) {
	f.setOrCreate(ctx, r, false, respond)
}

func (f *function) create(ctx context.Context, r *spec.Request[wire.Set], respond func(any, error)) {
	f.setOrCreate(ctx, r, true, respond)
}

// setOrCreate handles a request for a single agent.
func (f *function) setOrCreate(ctx context.Context, r *spec.Request[wire.Set], isCreate bool, respond func(any, error)) {
	// "": no prefix for field names in errors
	c, err := parseChange(r.IDs[1], "", wire.Agent{State: r.Body.State, Config: r.Body.Config, Patch: r.Body.Patch})
	if err == nil && isCreate {
		c.isCreate, err = true, checkCreate(r.Body)
	}
	if err = cmp.Or(err, checkReply(r.Body.Reply)); err != nil {
		respond(nil, err)
		return
	}
	request := changeSet{[]change{c}, r.Body.Existing, r.Body.IfRevision}
	f.withPins(ctx, r.Origin, request.changes, respond, func() { f.update(ctx, r.IDs[0], r.Origin, request, r.Body.Reply, respond) })
}

// checkCreate validates the restrictions that apply to create but not to set.
func checkCreate(body wire.Set) error {
	switch {
	case body.Existing:
		return wire.Invalid("existing", "create does not accept existing; use set to change an existing agent")
	case body.Patch != "":
		return wire.Invalid("patch", "a new agent has no config to patch; give config, or use set")
	}
	return checkState("state", body.State)
}

func (f *function) apply(ctx context.Context, r *spec.Request[wire.Apply], respond func(any, error)) {
	changes, err := parseApply(r.Body)
	if err != nil {
		respond(nil, err)
		return
	}
	hive, request := r.IDs[0], changeSet{changes, r.Body.Existing, r.Body.IfRevision}
	f.withPins(ctx, r.Origin, changes, respond, func() {
		if r.Body.DryRun {
			f.dryRun(ctx, hive, request, r.Body.Reply, respond)
		} else {
			f.update(ctx, hive, r.Origin, request, r.Body.Reply, respond)
		}
	})
}

// dryRun replies with the declaration that would result from request, without storing it.
func (f *function) dryRun(ctx context.Context, hive string, request changeSet, replyFormat string, respond func(any, error)) {
	f.declarations.ViewThen(ctx, hive, func(base store.Result[*document], err error) {
		if err != nil {
			respond(nil, err)
			return
		}
		doc := codec.Clone(base.Doc)
		var extraFields []byte
		changed, err := f.changeFunc(request, hive, &extraFields)(doc, base.Revision)
		if err != nil {
			respond(nil, err)
			return
		}
		doc.encode() // also computes doc.replyJSON
		respond(f.buildReply(hive, store.Result[*document]{Revision: base.Revision, Changed: changed, Doc: doc, Note: extraFields}, replyFormat), nil)
	})
}

// parseApply validates the body of an apply request and returns its changes, sorted by agent name.
func parseApply(body wire.Apply) ([]change, error) {
	if body.Agents == nil {
		return nil, wire.Invalid("agents", "agents is required")
	}
	if err := checkReply(body.Reply); err != nil {
		return nil, err
	}
	changes := make([]change, 0, len(body.Agents))
	for name, agent := range body.Agents {
		if !wire.ValidName(name) {
			return nil, wire.Invalid("agents."+name, "a key of agents is not a valid name: it must match %s", wire.NamePattern)
		}
		field := "agents." + name
		if agent == nil {
			return nil, wire.Invalid(field, "%s must be an object", field)
		}
		c, err := parseChange(name, field+".", *agent)
		if err != nil {
			return nil, err
		}
		changes = append(changes, c)
	}
	slices.SortFunc(changes, func(a, b change) int { return strings.Compare(a.agent, b.agent) })
	return changes, nil
}

// changeSet holds the changes of one request and their preconditions.
type changeSet struct {
	changes    []change
	mustExist  bool    // fail if an agent is not declared yet
	ifRevision *uint64 // if not nil, fail unless the declaration is at this revision
}

// update applies request to a hive's declaration, and replies once the result is stored.
func (f *function) update(ctx context.Context, hive string, origin store.Origin, request changeSet, replyFormat string, respond func(any, error)) {
	// The function from changeFunc writes additional reply fields to origin.Note. The store returns
	// them as Result.Note. It also saves them with the request's idempotency record, so that a
	// client's retry gets the same reply.
	origin.Note = new([]byte)
	f.declarations.UpdateThen(ctx, hive, origin, f.changeFunc(request, hive, origin.Note), func(r store.Result[*document], err error) {
		switch {
		case errors.Is(err, errPendingChange):
			f.update(ctx, hive, origin, request, replyFormat, respond)
		case err != nil:
			respond(nil, err)
		default:
			respond(f.buildReply(hive, r, replyFormat), nil)
		}
	})
}

// errPendingChange makes update resubmit a request. The store batches concurrent requests for a
// hive into one write, so a request's if_revision can match the stored revision although an earlier
// request in the batch has already modified the declaration in memory. The resubmitted request has
// its if_revision checked after that batch has been written.
var errPendingChange = errors.New("an earlier request in the same batch modifies the declaration")

// changeFunc returns the function that applies request to a declaration. That function sets
// *extraFields to a JSON object that lists the newly added agents, or to nil if there are none.
func (f *function) changeFunc(request changeSet, hive string, extraFields *[]byte) store.Change[*document] {
	ifRevision := request.ifRevision
	return func(d *document, revision uint64) (bool, error) {
		if ifRevision != nil && *ifRevision != revision {
			return false, revisionMismatch(hive, revision)
		}
		if ifRevision != nil && d.agentsJSON == nil { // the cached encoding was cleared by a change that is not stored yet
			return false, errPendingChange
		}
		added := undeclaredAgents(d, request.changes)
		if len(added) > 0 {
			if err := checkAdded(hive, d, revision, request); err != nil {
				return false, err
			}
		}
		changed, err := applyChanges(d, revision, request.changes, f.declarations.MaxValue())
		*extraFields = encodeAdded(added)
		return changed, withRecordLocation(err, hive, revision)
	}
}

func revisionMismatch(hive string, revision uint64) error {
	return wire.Errorf(wire.RevisionMismatch, "hive %s is at revision %d", hive, revision).With("revision", revision)
}

// withRecordLocation adds the bucket, key and revision to the details of a CorruptRecord error. It
// returns other errors unchanged.
func withRecordLocation(err error, hive string, revision uint64) error {
	if e, ok := errors.AsType[*wire.Error](err); ok && e.Code == wire.CorruptRecord {
		// A revision that the error already has is kept.
		return e.With("bucket", wire.BucketWanted).With("key", hive).With("revision", cmp.Or[any](e.Details["revision"], revision))
	}
	return err
}

// buildReply builds the reply for a result. The agents are omitted if the caller requested a brief
// reply, or if the request is a client's retry whose original revision is no longer stored
// (r.Partial).
func (f *function) buildReply(hive string, r store.Result[*document], replyFormat string) declarationReply {
	d := declarationReply{hive: hive, revision: r.Revision, changed: r.Changed, extraFields: r.Note}
	if replyFormat != wire.ReplyBrief && !r.Partial {
		d.agents = r.Doc.replyJSON
	}
	// The change is already stored, so the reply must not fail for being too large. Drop
	// extraFields if the reply would exceed MaxValue, the bucket's value limit, which is slightly
	// below the maximum size of a NATS message.
	if d.extraFields != nil && len(d.agents)+len(d.extraFields)+replyOverhead > f.declarations.MaxValue() {
		d.extraFields = nil
	}
	return d
}

func (f *function) view(ctx context.Context, r *spec.Request[struct{}], respond func(any, error)) {
	hive := r.IDs[0]
	f.declarations.ViewThen(ctx, hive, func(doc store.Result[*document], err error) {
		if err == nil && doc.Revision == 0 {
			err = hiveNotDeclared(hive)
		}
		if err != nil {
			respond(nil, err)
			return
		}
		respond(f.buildReply(hive, doc, ""), nil)
	})
}

// hiveNotDeclared returns the error for reading a hive that has no declaration.
func hiveNotDeclared(hive string) *wire.Error {
	return wire.Errorf(wire.HiveNotDeclared, "hive %s is not declared; create or set an agent on it", hive)
}

func checkState(field string, s wire.State) error {
	if s == "" {
		return wire.Invalid(field, "%s is required: one of up, offline, paused, destroyed", field)
	}
	if !s.Valid() {
		return wire.Invalid(field, "%s must be one of up, offline, paused, destroyed", field)
	}
	return nil
}

func checkReply(reply string) error {
	if reply != "" && reply != wire.ReplyBrief {
		return wire.Invalid("reply", "reply must be brief or omitted")
	}
	return nil
}
