package rollout

import (
	"context"
	"log/slog"
	"time"

	"muster/functions/rollout/machine"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

const (
	lookEvery   = 100 * time.Millisecond
	lookPerHive = 8 * time.Microsecond // about ten times what looking at one costs
	restEvery   = time.Second          // while it is paused, halted or held up: only its status changes
	behindLimit = 10 * time.Second     // until a record is believed that is older than what was handed out
	handover    = 2 * time.Second      // a look that takes longer gets a rival, and one of the two is stored
	tellHeldUp  = 30 * time.Second
)

// later has the next look be any replica's, so that one which dies meanwhile holds nothing up.
func later(wait time.Duration) spec.Progress { return spec.Progress{Wait: wait, Release: true} }

// step is one look at a rollout, if it is time for that.
func (f *function) step(ctx context.Context, name string, a spec.Attempt) spec.Progress {
	base, err := f.records.View(ctx, name)
	switch {
	case codeOf(err) == wire.CorruptRecord: // who mends it makes a revision
		f.Log.Error("a rollout stands still", "rollout", name, "cause", err)
		return spec.Progress{}
	case err != nil:
		return later(restEvery)
	case base.Revision < a.Revision && a.Age < behindLimit: // what a follower has handed out its leader may not have stored yet
		return spec.Progress{Wait: lookEvery}
	case base.Revision > a.Revision || !base.Doc.Exists() || base.Doc.Ended():
		return spec.Progress{}
	}
	r, pace := base.Doc, restEvery
	if r.Moving() {
		pace = max(lookEvery, time.Duration(r.Hives)*lookPerHive)
	}
	since := time.Duration(f.now()-r.Looked) * time.Millisecond
	if since.Abs() < pace && r.Tally.Seen && !(r.Tally.Due && r.Moving()) {
		return later(pace - since)
	}
	v := f.view.Load()
	changed, err := f.look(ctx, v, name, base)
	if err != nil {
		v.blocks.Delete(name)
		f.heldUp(ctx, v, name, err)
		return later(restEvery)
	}
	if changed {
		return spec.Progress{Changed: true}
	}
	return later(pace)
}

// look carries out what a record says, and stores what is to be next.
func (f *function) look(ctx context.Context, v *view, name string, base store.Result[*machine.Record]) (changed bool, err error) {
	l := machine.Look{Record: *base.Doc}
	cached, _ := v.blocks.Load(name)
	known, _ := cached.([]block)
	blocks, err := f.readBlocks(ctx, name, base.Doc, known)
	if err == nil {
		err = belong(name, base.Doc, blocks)
	}
	if codeOf(err) == wire.CorruptRecord { // or the record has moved on, and this is not stored
		l.Ticking, l.Tally.WaitingFor = false, "somebody to mend it: "+wire.AsError(err).Message
		if l.Newsworthy(base.Doc) {
			return f.save(ctx, name, base, &l.Record, nil)
		}
	}
	if err != nil {
		return false, err
	}
	v.blocks.Store(name, blocks)
	l.Hives = hivesOf(blocks)
	if err := v.see(ctx, &l); err != nil {
		return false, err
	}
	var answers []machine.Answer
	if orders := l.Orders(); len(orders) > 0 {
		if answers, err = f.carryOut(ctx, name, &l, orders); err != nil {
			f.heldUp(ctx, v, name, err)
		}
		if err := v.see(ctx, &l); err != nil {
			return false, err
		}
	}
	l.Advance(answers)
	if base.Doc.State == wire.RolloutHalted {
		if err := f.supersede(ctx, v, name, &l); err != nil {
			f.heldUp(ctx, v, name, err)
		}
	}
	writes := rewrite(name, &l.Record, blocks, l.Hives)
	if len(writes) == 0 && !l.Newsworthy(base.Doc) {
		return false, nil
	}
	if !l.Active() {
		lists, err := f.recordUnhealthy(ctx, &l.Record, l.Hives)
		if err != nil {
			return false, err
		}
		writes = append(writes, lists...)
	}
	return f.save(ctx, name, base, &l.Record, writes)
}

// save stores a look, unless the record is no longer the one that was looked at: then the next look finds what this one has done.
func (f *function) save(ctx context.Context, name string, base store.Result[*machine.Record], next *machine.Record, with []store.Entry) (bool, error) {
	attempted := false
	done, err := f.records.UpdateAlone(ctx, name, store.Origin{}, func(doc *machine.Record, at store.Position) (store.Verdict, error) {
		if at.Revision != base.Revision || attempted { // a second call means that a key in with has changed
			return store.Verdict{}, nil
		}
		*doc, attempted = *next, true
		return saveWith(next, with), nil
	})
	if done.Changed {
		f.tell(name, base.Doc, next)
	}
	return done.Changed, err
}

// saveWith writes a record with other keys. An ended rollout keeps only its last revision.
func saveWith(r *machine.Record, with []store.Entry) store.Verdict {
	v := store.Verdict{Changed: true, With: with}
	if r.Ended() {
		v.Header = map[string]string{wire.HeaderRollup: wire.RollupSubject}
	}
	return v
}

// tell logs a new state or step.
func (f *function) tell(name string, was, is *machine.Record) {
	if was.State == is.State && was.Step == is.Step {
		return
	}
	level := slog.LevelInfo
	if is.Message != "" && is.Message != was.Message {
		level = slog.LevelWarn
	}
	f.Log.Log(context.Background(), level, "rollout changed", "rollout", name, "old", was.State, "new", is.State, "step", is.Step+1,
		"done", is.Tally.Done, "hives", is.Hives, "why", is.Message)
}

func (f *function) heldUp(ctx context.Context, v *view, name string, cause error) {
	if told, ok := v.troubles.Load(name); ctx.Err() == nil && (!ok || time.Since(told.(time.Time)) > tellHeldUp) {
		v.troubles.Store(name, time.Now())
		f.Log.Warn("a rollout is held up here, it will be tried again", "rollout", name, "cause", cause)
	}
}
