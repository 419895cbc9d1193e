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

// The driver advances rollouts in reconcile passes. Each revision of a rollout's record is an item
// in a work queue that all replicas share. A pass observes the rollout's hives, sends the pending
// changes to the declare function, and saves the new state with a compare-and-set. Two replicas may
// run a pass concurrently; only one of the results is saved.

const (
	// A rollout that is running or rolling back gets a pass every minPassInterval, or less often if it
	// is large. passIntervalPerHive is about ten times the cost of observing one hive.
	minPassInterval     = 100 * time.Millisecond
	passIntervalPerHive = 8 * time.Microsecond

	// idlePassInterval applies after an error, and while a rollout is paused or halted. In those two
	// states a pass selects no further hives.
	idlePassInterval = time.Second

	// staleReadLimit is how long step waits for a read of the record to return the work item's
	// revision. After that, step uses the older revision that it reads.
	staleReadLimit = 10 * time.Second

	// redeliverAfter is how long a pass may take before another replica also gets the work item.
	redeliverAfter = 2 * time.Second

	// errorLogInterval is the minimum time between two logged errors for the same rollout.
	errorLogInterval = 30 * time.Second
)

// requeueAfter returns the work item to the queue, to be delivered to any replica after wait. The
// rollout is therefore not delayed if this replica dies in the meantime.
func requeueAfter(wait time.Duration) spec.Progress { return spec.Progress{Wait: wait, Release: true} }

// step handles the work item of the named rollout, and runs a pass if one is due. a holds the
// item's revision and the time since its delivery (Age). The zero Progress finishes the item; the
// next revision of the record creates a new one.
func (f *function) step(ctx context.Context, name string, a spec.Attempt) spec.Progress {
	base, err := f.records.View(ctx, name)
	switch {
	case codeOf(err) == wire.CorruptRecord: // repairing the record will create a new work item
		f.Log.Error("rollout cannot proceed because its record is corrupt", "rollout", name, "cause", err)
		return spec.Progress{}
	case err != nil:
		return requeueAfter(idlePassInterval)
	// A JetStream follower can deliver the work item's revision before the leader, which serves the
	// read above, has stored it. Read again shortly.
	case base.Revision < a.Revision && a.Age < staleReadLimit:
		return spec.Progress{Wait: minPassInterval}
	case base.Revision > a.Revision || !base.Doc.Exists() || base.Doc.Ended():
		return spec.Progress{}
	}
	r, interval := base.Doc, idlePassInterval
	if r.Moving() { // running or rolling back
		interval = max(minPassInterval, time.Duration(r.Hives)*passIntervalPerHive)
	}
	sinceLastPass := time.Duration(f.now()-r.Looked) * time.Millisecond
	// The interval does not apply to the first pass, or when the last pass selected hives to write.
	if sinceLastPass.Abs() < interval && r.Tally.Seen && !(r.Tally.Due && r.Moving()) {
		return requeueAfter(interval - sinceLastPass)
	}
	cache := f.cache.Load()
	changed, err := f.reconcile(ctx, cache, name, base)
	if err != nil {
		cache.blocks.Delete(name)
		f.logPassError(ctx, cache, name, err)
		return requeueAfter(idlePassInterval)
	}
	if changed {
		return spec.Progress{Changed: true}
	}
	return requeueAfter(interval)
}

// reconcile runs one pass over base, the rollout's current record. changed reports whether it saved
// a new revision.
func (f *function) reconcile(ctx context.Context, cache *driverCache, name string, base store.Result[*machine.Record]) (changed bool, err error) {
	pass := machine.Pass{Record: *base.Doc}
	// The progress of the hives is stored in blocks, under keys of their own.
	cached, _ := cache.blocks.Load(name)
	cachedBlocks, _ := cached.([]block)
	blocks, err := f.readBlocks(ctx, name, base.Doc, cachedBlocks)
	if err == nil {
		err = verifyBlocks(name, base.Doc, blocks)
	}
	if codeOf(err) == wire.CorruptRecord {
		// Stop the clock for the hives' deadlines and show the error in the status. The blocks also
		// fail verification if another replica has just saved a newer record; the compare-and-set in
		// save then writes nothing.
		pass.Ticking, pass.Tally.WaitingFor = false, "an operator to repair the stored rollout: "+wire.AsError(err).Message
		if pass.NeedsSave(base.Doc) {
			return f.save(ctx, name, base, &pass.Record, nil)
		}
	}
	if err != nil {
		return false, err
	}
	cache.blocks.Store(name, blocks)
	pass.Hives = hivesOf(blocks)
	if err := cache.observe(ctx, &pass); err != nil {
		return false, err
	}
	var results []machine.Result
	if requests := pass.Requests(); len(requests) > 0 {
		if results, err = f.executeRequests(ctx, name, &pass, requests); err != nil {
			f.logPassError(ctx, cache, name, err)
		}
		if err := cache.observe(ctx, &pass); err != nil {
			return false, err
		}
	}
	pass.Advance(results)
	if base.Doc.State == wire.RolloutHalted {
		if err := f.endIfSuperseded(ctx, cache, name, &pass); err != nil {
			f.logPassError(ctx, cache, name, err)
		}
	}
	writes := changedBlockWrites(name, &pass.Record, blocks, pass.Hives)
	if len(writes) == 0 && !pass.NeedsSave(base.Doc) {
		return false, nil
	}
	if !pass.Active() { // halted or ended
		lists, err := f.unhealthyListWrites(ctx, &pass.Record, pass.Hives)
		if err != nil {
			return false, err
		}
		writes = append(writes, lists...)
	}
	return f.save(ctx, name, base, &pass.Record, writes)
}

// save writes next, together with the other keys in extra, provided that the stored record is still
// base. It reports whether it wrote. If it did not, the changes that this pass made to hives are
// not forgotten: the next pass finds them in the history of each hive's declaration.
func (f *function) save(ctx context.Context, name string, base store.Result[*machine.Record], next *machine.Record, extra []store.Entry) (bool, error) {
	attempted := false
	result, err := f.records.UpdateAlone(ctx, name, store.Origin{}, func(doc *machine.Record, at store.Position) (store.Decision, error) {
		if at.Revision != base.Revision || attempted { // a second call means that a key in extra had a conflict
			return store.Decision{}, nil // write nothing
		}
		*doc, attempted = *next, true
		return saveWith(next, extra), nil
	})
	if result.Changed {
		f.logTransition(name, base.Doc, next)
	}
	return result.Changed, err
}

// saveWith returns the store's instruction to write record r atomically with the entries in extra.
// For an ended rollout, the write also purges the record's earlier revisions.
func saveWith(r *machine.Record, extra []store.Entry) store.Decision {
	v := store.Decision{Changed: true, With: extra}
	if r.Ended() {
		v.Header = map[string]string{wire.HeaderRollup: wire.RollupSubject}
	}
	return v
}

// logTransition logs a change of a rollout's state or step. A change with a new message, such as a
// failure, is a warning.
func (f *function) logTransition(name string, before, after *machine.Record) {
	if before.State == after.State && before.Step == after.Step {
		return
	}
	level, message := slog.LevelInfo, after.Status(name).Message
	if message != "" && message != before.Status(name).Message {
		level = slog.LevelWarn
	}
	f.Log.Log(context.Background(), level, "rollout changed", "rollout", name, "old", before.State, "new", after.State, "step", after.Step+1,
		"done", after.Tally.Done, "hives", after.Hives, "why", message)
}

// logPassError logs an error of a pass, at most once per errorLogInterval for each rollout.
func (f *function) logPassError(ctx context.Context, cache *driverCache, name string, cause error) {
	if loggedAt, ok := cache.errorLoggedAt.Load(name); ctx.Err() == nil && (!ok || time.Since(loggedAt.(time.Time)) > errorLogInterval) {
		cache.errorLoggedAt.Store(name, time.Now())
		f.Log.Warn("rollout pass failed on this replica; will retry", "rollout", name, "cause", cause)
	}
}
