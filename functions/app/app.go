// Package app is the function that manages apps. Start with [New].
//
// An op only changes the app's record. A reconcile loop on the preferred writer then compares all apps
// with the hives, and makes the changes through the declare and rollout functions. Package machine
// makes every decision. Any number of replicas may run the loop at once, because each write is a
// compare-and-set.
package app

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/go-json-experiment/json"

	"muster/functions/app/internal/machine"
	"muster/functions/internal/references"
	"muster/internal/agentconfig"
	"muster/runtime"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// Deps holds the function's dependencies. The zero value describes the function without serving it.
type Deps struct {
	Bus *runtime.Bus
	Log *slog.Logger
}

type function struct {
	Deps
	bucket    *runtime.Bucket
	records   *store.Store[*machine.App]
	catalog   *catalog
	cache     atomic.Pointer[fleetCache]
	preferred atomic.Bool   // this replica should run the reconcile loop
	changed   chan struct{} // wakes that loop after an op has changed an app
}

var codec = store.Codec[*machine.App]{
	New: func() *machine.App { return &machine.App{} }, Clone: (*machine.App).Clone, Decode: machine.Decode, Encode: (*machine.App).Encode,
	Alone: true, // a reply names the version that its own request has created
}

// New returns the app function.
func New(deps Deps) runtime.Function {
	f := &function{Deps: deps, changed: make(chan struct{}, 1)}
	if deps.Bus != nil {
		f.bucket = deps.Bus.Bucket(spec.Apps)
		f.records, f.catalog = runtime.Store(f.bucket, codec), newCatalog(f.bucket)
		f.cache.Store(newFleet(deps.Bus))
	}
	asks := []runtime.Ask{{Function: wire.Declare, Subject: wire.Subject(wire.Declare, "apply", "*")}, {Function: wire.File, Subject: wire.Subject(wire.File, "status", "*")}}
	asks = append(asks, runtime.Ask{Function: wire.Hive, Subject: wire.HiveRun("*", "*"), Added: true})
	for _, op := range []string{"start", "status", "return", "cancel", "remove"} {
		asks = append(asks, runtime.Ask{Function: wire.Rollout, Subject: wire.Subject(wire.Rollout, op, "*")})
	}
	app, named := []string{"app"}, spec.Command{Examples: []string{"web"}}
	writeCodes := func(specific ...wire.Code) []wire.Code {
		return append(specific, wire.AppState, wire.RequestIDReused, wire.CorruptRecord, wire.Contended)
	}
	return runtime.Function{
		Name: wire.App, Version: "1.0.0", Description: "runs an app on all hives with certain labels", Added: true,
		Buckets: []runtime.Use{
			{Bucket: spec.Apps, Writes: true, Index: true}, {Bucket: spec.Secrets},
			{Bucket: spec.Wanted, Index: true}, {Bucket: spec.Labels, Index: true}, {Bucket: spec.Reported, Index: true},
		},
		Hears: []spec.Subscription{{Subject: wire.HiveReply("*", "*")}},
		Asks:  asks, Tasks: []func(context.Context){f.run, f.evictIdleFleet}, Preferred: f.preferred.Store,
		Glance:       &spec.StatusSection{Title: "apps", More: "muster app list", Ops: []string{"list", "status"}, Optional: true, Look: summarize},
		Gauges:       []spec.Gauge{f.stateGauge()},
		AfterRestore: f.pauseAll,
		Ops: []runtime.Op{
			runtime.NewOp[wire.Page, wire.Apps](runtime.Op{
				Name: "list", Description: "lists all apps with their state, in pages", Command: spec.Command{Lists: "app"},
			}, f.list),
			runtime.NewOp[struct{}, wire.AppStatus](runtime.Op{
				Name: "status", Description: "shows an app's versions, hives and recent changes", IDs: app, Codes: []wire.Code{wire.AppNotFound, wire.CorruptRecord},
				Command: spec.Command{Examples: []string{"web"}, Omit: []string{"config", "config_hash", "counts", "id", "cancelled"}},
			}, f.status),
			runtime.NewOp[wire.AppApply, wire.AppPlan](runtime.Op{
				Name: "plan", Description: "shows what apply would do", IDs: app, Command: spec.Command{Hidden: true}, // see muster apply --diff
				Codes: []wire.Code{wire.AppState, wire.SecretNotFound, wire.CorruptRecord},
			}, f.plan),
			runtime.NewOp[wire.AppApply, wire.AppChanged](runtime.Op{
				Name: "apply", Description: "creates or changes an app", IDs: app, Changes: true, Command: spec.Command{Hidden: true}, // see muster apply
				Codes: writeCodes(wire.SecretNotFound, wire.FileNotFound),
			}, f.apply),
			runtime.NewOp[wire.AppRollback, wire.AppChanged](runtime.Op{
				Name: "rollback", Description: "returns to the last good version or, if that is the newest, to the config before", IDs: app, Changes: true,
				Codes: writeCodes(wire.AppNotFound, wire.SecretNotFound, wire.FileNotFound),
				Command: spec.Command{Examples: []string{"web", "web --to 3 --old-secrets"}, Help: map[string]string{
					"to":          "Return to this good version; muster app status lists them.",
					"old_secrets": "Also return to that version's secrets, instead of keeping those in service.",
				}},
			}, f.rollBack),
			runtime.NewOp[struct{}, wire.AppChanged](runtime.Op{
				Name: "restart", Description: "restarts the app in a rollout, with the newest versions of its secrets", IDs: app, Changes: true,
				Codes: writeCodes(wire.AppNotFound, wire.SecretNotFound), Command: named,
			}, f.restart),
			runtime.NewOp[struct{}, wire.AppChanged](runtime.Op{
				Name: "resume", Description: "continues an app that was restored from a backup, with the backup's version", IDs: app, Changes: true,
				Codes: writeCodes(wire.AppNotFound, wire.SecretNotFound, wire.FileNotFound), Command: named,
			}, f.resume),
			runtime.NewOp[wire.AppRemove, wire.AppChanged](runtime.Op{
				Name: "remove", Description: "sets the app's agents offline, keeps their data, and deletes the app", IDs: app, Changes: true, Codes: writeCodes(),
				Command: spec.Command{Examples: []string{"web"}, Help: map[string]string{"owner": "Fail unless the app has this owner."}},
			}, f.remove),
			runtime.NewOp[wire.AppRunStart, wire.AppRunChanged](runtime.Op{
				Name: "run", Description: "runs a command once, with the app's files and secrets", IDs: app, Changes: true, NoTrigger: true, Added: true,
				Codes: writeCodes(wire.AppNotFound), Command: spec.Command{Hidden: true}, // see muster app run
			}, f.startRun),
			runtime.NewOp[wire.AppRunCancel, wire.AppRunChanged](runtime.Op{
				Name: "cancel", Description: "stops a run, or gives it up if its hive does not reply", IDs: app, Changes: true, NoTrigger: true, Added: true,
				Codes: writeCodes(wire.AppNotFound), Command: spec.Command{Hidden: true}, // see muster app cancel
			}, f.cancelRun),
		},
	}
}

// now returns the time on the NATS server's clock, on which all replicas agree.
func (f *function) now() time.Time { return f.bucket.Now() }

// update applies a user's change to an app, which may not exist.
func (f *function) update(ctx context.Context, name string, origin store.Origin, change func(*machine.App, machine.Caller) error) (any, error) {
	reply, _, err := f.change(ctx, name, origin, change)
	return reply, err
}

// change is like update, and also returns the resulting app.
func (f *function) change(ctx context.Context, name string, origin store.Origin, change func(*machine.App, machine.Caller) error) (wire.AppChanged, *machine.App, error) {
	result, err := f.records.UpdateAlone(ctx, name, origin, func(a *machine.App, _ store.Position) (store.Decision, error) {
		before := a.Encode()
		err := change(a, machine.Caller{By: origin.By, Now: f.now()})
		return store.Decision{Changed: !bytes.Equal(a.Encode(), before)}, err
	})
	if err != nil {
		return wire.AppChanged{}, nil, err
	}
	if origin.Note != nil && result.Note != nil { // that of the first attempt
		*origin.Note = result.Note
	}
	select {
	case f.changed <- struct{}{}:
	default:
	}
	return wire.AppChanged{App: name, Version: result.Doc.Wanted(), Changed: result.Changed}, result.Doc, nil
}

func (f *function) apply(ctx context.Context, r *runtime.Request[wire.AppApply]) (any, error) {
	if err := machine.Check(r.IDs[0], r.Body); err != nil {
		return nil, err
	}
	// The checks run in the update, so that a retry gets the first outcome even if they would now fail.
	return f.update(ctx, r.IDs[0], r.Origin, func(a *machine.App, c machine.Caller) error {
		pinned, err := f.preparer(ctx)(machine.WithSchedule(r.Body))
		if err != nil {
			return err
		}
		return a.Apply(r.Body, pinned, rand.Text(), c)
	})
}

// plan does not check the files, because a client uploads them only after it has shown the plan.
func (f *function) plan(ctx context.Context, r *runtime.Request[wire.AppApply]) (any, error) {
	name := r.IDs[0]
	if err := machine.Check(name, r.Body); err != nil {
		return nil, err
	}
	pinned, err := f.pin(ctx, machine.WithSchedule(r.Body))
	if err != nil {
		return nil, err
	}
	stored, err := f.records.View(ctx, name)
	if err != nil {
		return nil, err
	}
	after, cache := stored.Doc.Clone(), f.fleet()
	if err := after.Apply(r.Body, pinned, "plan", machine.Caller{Now: f.now()}); err != nil {
		return nil, err
	}
	if err := cache.sync(ctx); err != nil {
		return nil, err
	}
	return machine.Plan(stored.Doc, after, cache.observe(name, after.Select, nil, f.catalog.latestRestore(), f.now())), nil
}

// pin adds the newest version to config's references to secrets, and fails if one does not exist.
func (f *function) pin(ctx context.Context, config wire.Config) (wire.Config, error) {
	pinned, err := references.Pin(ctx, f.Bus.Bucket(spec.Secrets), config)
	for _, r := range agentconfig.References(pinned) {
		if r.Secret.Name != "" && r.Secret.Version == "" {
			return "", wire.Errorf(wire.SecretNotFound, "secret %s does not exist; create it with: muster secret set %[1]s", r.Secret.Name).With("field", "config."+r.Field)
		}
	}
	return pinned, err
}

func (f *function) checkFiles(ctx context.Context, config wire.Config) error {
	for _, r := range agentconfig.References(config) {
		if r.SHA256 == "" {
			continue
		}
		var file wire.FileStatus
		err := f.ask(ctx, wire.File, "status", r.SHA256, nil, &file)
		if err != nil && wire.AsError(err).Code != wire.FileNotFound {
			return err
		}
		if !file.Complete || file.Size != r.Size {
			return wire.Errorf(wire.FileNotFound, "config.%s: no file with this SHA-256 and size is stored; upload it first", r.Field).With("field", "config."+r.Field)
		}
	}
	return nil
}

func (f *function) preparer(ctx context.Context) machine.Prepare {
	return func(config wire.Config) (wire.Config, error) {
		pinned, err := f.pin(ctx, config)
		if err != nil {
			return "", err
		}
		return pinned, f.checkFiles(ctx, pinned)
	}
}

func (f *function) rollBack(ctx context.Context, r *runtime.Request[wire.AppRollback]) (any, error) {
	reply, result, err := f.change(ctx, r.IDs[0], r.Origin, func(a *machine.App, c machine.Caller) error {
		if err := a.CheckChangeable(r.IDs[0]); err != nil {
			return err
		}
		return a.RollBack(r.Body, f.preparer(ctx), c)
	})
	if err != nil {
		return nil, err
	}
	reply.RollbackTo = result.RollbackTarget()
	return reply, nil
}

func (f *function) restart(ctx context.Context, r *runtime.Request[struct{}]) (any, error) {
	return f.update(ctx, r.IDs[0], r.Origin, func(a *machine.App, c machine.Caller) error {
		if err := a.CheckChangeable(r.IDs[0]); err != nil {
			return err
		}
		repinned, err := f.pin(ctx, agentconfig.Unpin(a.Current()))
		if err != nil {
			return err
		}
		return a.Restart(repinned, c)
	})
}

func (f *function) resume(ctx context.Context, r *runtime.Request[struct{}]) (any, error) {
	return f.update(ctx, r.IDs[0], r.Origin, func(a *machine.App, c machine.Caller) error {
		if !a.Exists() {
			return machine.NotFound(r.IDs[0])
		}
		if !a.Paused && a.Rollout != nil {
			if all, _ := f.readRollouts(ctx, []string{a.Rollout.Name}); all[a.Rollout.Name].State == wire.RolloutPaused { // only a hint
				return wire.Errorf(wire.AppState, "only the app's rollout is paused; run: muster rollout resume %s", a.Rollout.Name)
			}
		}
		return a.Resume(f.preparer(ctx), c)
	})
}

// remove succeeds if the app does not exist, so that it can be repeated.
func (f *function) remove(ctx context.Context, r *runtime.Request[wire.AppRemove]) (any, error) {
	return f.update(ctx, r.IDs[0], r.Origin, func(a *machine.App, c machine.Caller) error {
		if !a.Exists() {
			return nil
		}
		return a.Remove(r.Body.Owner, c)
	})
}

// pauseAll pauses every readable app after a restore, and records the restore for later apps.
func (f *function) pauseAll(ctx context.Context, restore string) error {
	mark, err := json.Marshal(wire.Restored{ID: restore})
	if err == nil {
		_, err = f.bucket.Write(ctx, []store.Entry{{Key: wire.KeyAppsRestore, Value: mark, Unconditional: true}})
	}
	if err != nil {
		return fmt.Errorf("record the restore: %w", err)
	}
	if err := f.catalog.Sync(ctx); err != nil {
		return err
	}
	for _, e := range f.catalog.entries() {
		_, err := f.update(ctx, e.name, store.Origin{}, func(a *machine.App, c machine.Caller) error {
			if a.Exists() {
				a.Pause(restore, c.Now)
			}
			return nil
		})
		if err != nil && wire.AsError(err).Code != wire.CorruptRecord {
			return err
		}
	}
	return nil
}
