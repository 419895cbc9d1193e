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

// undo has the hive's record to itself while it reads what happened since: busy writers would else always be a revision ahead.
func (f *function) undo(ctx context.Context, r *spec.Request[wire.Undo]) (any, error) {
	if err := checkUndo(r.Body); err != nil {
		return nil, err
	}
	u := &undoing{function: f, hive: r.IDs[0], asked: r.Body}
	from := r.Origin
	from.Note = &u.note
	if r.Body.DryRun {
		from.MemoKey = ""
	}
	var tried *document
	done, err := f.wanted.UpdateAlone(ctx, u.hive, from, func(d *document, at store.Position) (store.Verdict, error) {
		changed, err := u.change(ctx, d, at)
		if tried = nil; changed && r.Body.DryRun {
			tried = d
		}
		return store.Verdict{Changed: changed && !r.Body.DryRun}, inRecord(err, u.hive, at.Revision)
	})
	if err != nil {
		return nil, err
	}
	if tried != nil {
		tried.encode()
		done.Doc, done.Changed = tried, true
	}
	return f.reply(u.hive, done, r.Body.Reply), nil
}

func checkUndo(u wire.Undo) error {
	switch {
	case u.Revision == 0 && u.ToRevision == 0:
		return wire.Invalid("revision", "revision is required, or to_revision; declare.history lists them")
	case u.Revision != 0 && u.ToRevision != 0:
		return wire.Invalid("to_revision", "give revision or to_revision, not both")
	case u.ToRevision != 0 && u.IfRevision == nil:
		return wire.Invalid("if_revision", "to_revision takes back everybody's changes, so if_revision is required: the hive's present revision")
	case u.ToRevision != 0 && u.Agents != nil:
		return wire.Invalid("agents", "to_revision is for the whole hive; agents goes with revision")
	case u.Agents != nil && len(u.Agents) == 0:
		return wire.Invalid("agents", "agents is empty; leave it out to undo the changes of all")
	}
	for i, name := range u.Agents {
		if err := wire.CheckName(fmt.Sprintf("agents[%d]", i), name); err != nil {
			return err
		}
	}
	return checkReply(u.Reply)
}

// undoing is one request, with what was read for it. After a lost race only what has come since is read.
type undoing struct {
	*function
	hive  string
	asked wire.Undo
	note  []byte

	previous, named moment
	read            uint64    // since is known up to this revision; 0 before anything was read
	readable        *document // the last one up to there
	since           touches
}

func (u *undoing) change(ctx context.Context, d *document, at store.Position) (changed bool, err error) {
	if want := u.asked.IfRevision; want != nil && *want != at.Revision && *want != at.Last { // a removed hive is at 0, and at its removal
		return false, mismatch(u.hive, at.Revision)
	}
	if err := u.readUpTo(ctx, at.Last); errors.Is(err, store.ErrGone) {
		return false, wire.Errorf(wire.RevisionNotFound, "hive %s has no revision %d that is kept with the one before it; declare.history lists those that are",
			u.hive, cmp.Or(u.asked.Revision, u.asked.ToRevision))
	} else if err != nil {
		return false, err
	}
	d.dropForeignReplaces(at.Revision) // as in the revisions that it is compared with
	var changes []change
	var told struct {
		Added []string `json:"added,omitempty"`
		Left  []string `json:"left,omitempty"`
	}
	if u.asked.ToRevision != 0 {
		changes, told.Left, err = rewind(u.named.doc, d, u.since)
	} else {
		changes, err = reverse(only(differences(u.previous.doc, u.named.doc), u.asked.Agents...), u.named.Marker, d, u.since)
	}
	if err != nil {
		return false, err
	}
	told.Added = missing(d, changes)
	if u.note, err = json.Marshal(told); err != nil {
		return false, err
	}
	return redeclare(d, at.Revision, changes, u.wanted.MaxValue())
}

// readUpTo reads the revision that was named and all behind it; [store.ErrGone] when one of them is not there.
func (u *undoing) readUpTo(ctx context.Context, last uint64) error {
	if u.read == 0 || u.read > last {
		if err := u.readNamed(ctx, last); err != nil {
			return err
		}
	}
	return store.Between(ctx, u.records, u.hive, u.read, last, func(r store.Revision) {
		if m := momentOf(r); m.doc != nil { // what an unreadable one changed counts for who mended it
			u.since.note(differences(u.readable, m.doc), r.Revision, by(r), r.Marker)
			u.readable = m.doc
		}
		u.read = r.Revision
	})
}

func (u *undoing) readNamed(ctx context.Context, last uint64) error {
	number := cmp.Or(u.asked.Revision, u.asked.ToRevision)
	if number > last {
		return store.ErrGone
	}
	r, err := store.ReadAt(ctx, u.records, number)
	if err != nil {
		return err
	}
	if r.Key != u.hive {
		return store.ErrGone
	}
	named := momentOf(r)
	previous, kept, err := momentBefore(ctx, u.records, named)
	switch {
	case err != nil:
		return err
	case !kept:
		return store.ErrGone
	case named.doc == nil:
		return u.unreadable(named)
	case previous.doc == nil && u.asked.Revision != 0:
		return u.unreadable(previous)
	}
	u.previous, u.named, u.read, u.readable, u.since = previous, named, number, named.doc, touches{}
	return nil
}

func (u *undoing) unreadable(m moment) error {
	return wire.Errorf(wire.CorruptRecord, "revision %d of hive %s cannot be read; go back to one that can with to_revision", m.Revision.Revision, u.hive).
		With("revision", m.Revision.Revision)
}
