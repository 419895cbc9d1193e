package declare

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/go-json-experiment/json"

	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// undo handles an undo request for a hive's declaration. It reverts either the changes of one
// revision (Revision) or the whole declaration to a revision (ToRevision). The revision named in
// the request is called the target.
//
// Undo must read every revision after the target. It uses UpdateAlone to block this process's other
// writers of the hive during those reads. Otherwise a busy hive would get a new revision during
// every attempt, and undo's compare-and-set would always fail.
func (f *function) undo(ctx context.Context, r *spec.Request[wire.Undo]) (any, error) {
	if err := checkUndo(r.Body); err != nil {
		return nil, err
	}
	u := &undoRequest{function: f, hive: r.IDs[0], body: r.Body}
	origin := r.Origin
	origin.Note = &u.extraFields // saved in the idempotency record, so that a client's retry gets the same reply
	if r.Body.DryRun {
		origin.MemoKey = "" // a dry run uses no idempotency record
	}
	var preview *document // result of a dry run that would change the declaration
	result, err := f.declarations.UpdateAlone(ctx, u.hive, origin, func(d *document, at store.Position) (store.Decision, error) {
		changed, err := u.apply(ctx, d, at)
		if preview = nil; changed && r.Body.DryRun {
			preview = d
		}
		return store.Decision{Changed: changed && !r.Body.DryRun}, withRecordLocation(err, u.hive, at.Revision)
	})
	if err != nil {
		return nil, err
	}
	if preview != nil {
		preview.encode() // computes the JSON that the reply needs
		result.Doc, result.Changed = preview, true
	}
	return f.buildReply(u.hive, result, r.Body.Reply), nil
}

func checkUndo(u wire.Undo) error {
	switch {
	case u.Revision == 0 && u.ToRevision == 0:
		return wire.Invalid("revision", "revision or to_revision is required; declare.history lists the revisions")
	case u.Revision != 0 && u.ToRevision != 0:
		return wire.Invalid("to_revision", "give revision or to_revision, not both")
	case u.ToRevision != 0 && u.IfRevision == nil:
		return wire.Invalid("if_revision", "to_revision reverts the changes of all users, so if_revision is required; set it to the hive's current revision")
	case u.ToRevision != 0 && u.Agents != nil:
		return wire.Invalid("agents", "to_revision reverts the whole hive; agents can only be used with revision")
	case u.Agents != nil && len(u.Agents) == 0:
		return wire.Invalid("agents", "agents is empty; omit it to undo the changes to all agents")
	}
	for i, name := range u.Agents {
		if err := wire.CheckName(fmt.Sprintf("agents[%d]", i), name); err != nil {
			return err
		}
	}
	return checkReply(u.Reply)
}

// undoRequest holds one undo request and the history that has been read for it. The history is
// reused after a write conflict, so that the next attempt reads only the new revisions.
type undoRequest struct {
	*function
	hive        string
	body        wire.Undo
	extraFields []byte // JSON object with the reply's "added" and "left" fields

	previous, target snapshot       // the target's predecessor, and the target; doc is nil if corrupt
	readThrough      uint64         // newest revision read so far; 0 before the first read
	lastReadable     *document      // newest decodable declaration up to readThrough
	later            agentHistories // changes to agents after the target, up to readThrough
}

// apply modifies d, the current declaration, and reports whether it changed. The store calls apply
// again after each write conflict.
func (u *undoRequest) apply(ctx context.Context, d *document, at store.Position) (changed bool, err error) {
	// For a removed hive, if_revision may be either 0 or the removal's revision.
	if want := u.body.IfRevision; want != nil && *want != at.Revision && *want != at.Last {
		return false, revisionMismatch(u.hive, at.Revision)
	}
	if err := u.readUpTo(ctx, at.Last); errors.Is(err, store.ErrGone) {
		return false, wire.Errorf(wire.RevisionNotFound, "hive %s has no revision %d, or that revision or its predecessor is no longer stored; declare.history lists the available revisions",
			u.hive, cmp.Or(u.body.Revision, u.body.ToRevision))
	} else if err != nil {
		return false, err
	}
	// A "replaces" value that is not below the declaration's own revision must have been copied from
	// another bucket. Past revisions are loaded without such fields, so drop them from d too, or they
	// would show up as differences.
	d.dropForeignReplaces(at.Revision)
	var changes []change
	var extra struct {
		Added []string `json:"added,omitempty"` // agents that undo adds to the declaration
		Left  []string `json:"left,omitempty"`  // agents not reverted because they were destroyed after the target
	}
	if u.body.ToRevision != 0 {
		changes, extra.Left, err = planRewind(u.target.doc, d, u.later)
	} else {
		// Marker is true if the target is a delete marker, that is, if it removed the whole hive.
		changes, err = planUndo(filterDiffs(diffAgents(u.previous.doc, u.target.doc), u.body.Agents...), u.target.Marker, d, u.later)
	}
	if err != nil {
		return false, err
	}
	extra.Added = undeclaredAgents(d, changes)
	if u.extraFields, err = json.Marshal(extra); err != nil {
		return false, err
	}
	return applyChanges(d, at.Revision, changes, u.declarations.MaxValue())
}

// readUpTo reads the target and all later revisions up to last, skipping those already read. It
// returns [store.ErrGone] if any of them, or the target's predecessor, is no longer stored.
func (u *undoRequest) readUpTo(ctx context.Context, last uint64) error {
	// Start over if the key is at a lower revision than was already read, which can happen after
	// the bucket has lost data or was recreated.
	if u.readThrough == 0 || u.readThrough > last {
		if err := u.readTarget(ctx, last); err != nil {
			return err
		}
	}
	return store.Between(ctx, u.declarationBucket, u.hive, u.readThrough, last, func(r store.Revision) {
		// The changes in a corrupt revision are attributed to the next decodable revision.
		if s := decodeSnapshot(r); s.doc != nil {
			u.later.record(diffAgents(u.lastReadable, s.doc), r.Revision, requester(r), r.Marker)
			u.lastReadable = s.doc
		}
		u.readThrough = r.Revision
	})
}

// readTarget reads the target revision and its predecessor, and resets the history read so far. It
// returns [store.ErrGone] if either is no longer stored or the target does not belong to this hive.
func (u *undoRequest) readTarget(ctx context.Context, last uint64) error {
	number := cmp.Or(u.body.Revision, u.body.ToRevision)
	if number > last {
		return store.ErrGone
	}
	r, err := store.ReadAt(ctx, u.declarationBucket, number)
	if err != nil {
		return err
	}
	if r.Key != u.hive {
		return store.ErrGone
	}
	target := decodeSnapshot(r)
	previous, retained, err := previousSnapshot(ctx, u.declarationBucket, target)
	switch {
	case err != nil:
		return err
	case !retained:
		return store.ErrGone
	case target.doc == nil:
		return u.corruptRevisionError(target)
	case previous.doc == nil && u.body.Revision != 0:
		return u.corruptRevisionError(previous)
	}
	u.previous, u.target, u.readThrough, u.lastReadable, u.later = previous, target, number, target.doc, agentHistories{}
	return nil
}

func (u *undoRequest) corruptRevisionError(s snapshot) error {
	return wire.Errorf(wire.CorruptRecord, "revision %d of hive %s is corrupt; use to_revision to revert to an intact revision", s.Revision.Revision, u.hive).
		With("revision", s.Revision.Revision)
}
