package references

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/agentconfig"
	"muster/internal/ctxtime"
	"muster/internal/deployment"
	"muster/internal/fleet"
	"muster/runtime/index"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// Holders are the buckets whose records can keep a file or secret in use. Deployments is nil unless the
// process hosts functions.
type Holders struct{ Apps, Rollouts, Declarations, Reports, Deployments store.Log }

// HolderUses returns what a function must declare in order to use [Holders].
func HolderUses() []spec.Use {
	return []spec.Use{{Bucket: spec.Apps, Index: true}, {Bucket: spec.Rollouts, Index: true}, {Bucket: spec.Wanted, Index: true}, {Bucket: spec.Reported, Index: true}}
}

// Scan reads every app, rollout, declaration and deployment. It fails if any of them is unreadable, because that
// record might refer to anything. A reference moves from an app to a rollout to a declaration, so
// reading them in that order misses none.
//
// A hive ignores an agent's entry whose state it does not know, and keeps running an earlier one. Such an
// entry therefore keeps all that the hive's history refers to.
func (h Holders) Scan(ctx context.Context) (InUse, error) {
	used, uncertain := InUse{}, map[string]reportedConfigs{}
	addDeclaration := func(u InUse, r wire.Revision) error {
		complete, err := u.addDeclaration(r)
		if !complete {
			uncertain[r.Key] = reportedConfigs{Everything: "whose declaration has an unreadable agent"}
		}
		return err
	}
	for _, bucket := range []struct {
		log store.Log
		add func(InUse, wire.Revision) error
	}{{h.Apps, InUse.addApp}, {h.Rollouts, InUse.addRollout}, {h.Declarations, addDeclaration}, {h.Deployments, InUse.addDeployment}} {
		if bucket.log == nil {
			continue
		}
		var corrupt error
		err := index.New(bucket.log, func(r wire.Revision) {
			if r.Absent() || !wire.ValidName(r.Key) {
				return
			}
			if err := bucket.add(used, r); err != nil {
				corrupt = store.Corrupt(bucket.log.Bucket(), r, err)
			}
		}).Sync(ctx)
		if err != nil { // the callback may still be running
			return nil, err
		} else if corrupt != nil {
			return nil, corrupt
		}
	}
	if err := h.searchHistories(ctx, uncertain, used); err != nil {
		return nil, err
	}
	return used, nil
}

func (u InUse) addApp(r wire.Revision) error {
	app, err := fleet.DecodeApp(r.Value)
	if err != nil {
		return err
	}
	for i, v := range append(app.Earlier, app.Candidate, app.Good, app.Previous) {
		h := holder{name: fmt.Sprintf("app %s v%d", r.Key, v.Number), description: appHolder(r.Key)}
		if i < len(app.Earlier) {
			h.app, h.version = r.Key, v.Number
		}
		u.addConfig(v.Config, h)
	}
	return nil
}

// addDeployment keeps each module. It keeps a secret from being removed, but none of its old versions.
func (u InUse) addDeployment(r wire.Revision) error {
	d, err := deployment.Decode(r.Value)
	if err != nil {
		return err
	}
	for _, v := range d.Modules() {
		name := fmt.Sprintf("function %s v%d", r.Key, v.Number)
		u.add([]string{v.SHA256}, holder{name: name, description: name})
	}
	for _, secret := range d.Version(d.Live).Needs.Secrets {
		u.add([]string{SecretKey(secret, "")}, holder{description: "function " + r.Key})
	}
	return nil
}

func (u InUse) addRollout(r wire.Revision) error {
	rollout, err := fleet.DecodeRollout(r.Value)
	if err != nil {
		return err
	}
	name := "rollout " + r.Key
	if rollout.State != wire.RolloutReturned {
		u.add(rollout.Replaced, holder{name: name, description: name + ", which can still be rolled back"})
	}
	for _, a := range rollout.Agents {
		if rollout.State != wire.RolloutReturned && rollout.State != wire.RolloutDone {
			u.addConfig(a.Config, holder{name: name, description: name})
		}
	}
	return nil
}

// agentsOf decodes a revision of a declaration.
func agentsOf(r wire.Revision) ([]fleet.Agent, error) {
	if r.Absent() || !wire.ValidName(r.Key) {
		return nil, nil
	}
	d, err := fleet.DecodeDeclaration(r.Value)
	return d.Agents, err
}

// addDeclaration reports whether it could read every agent.
func (u InUse) addDeclaration(r wire.Revision) (complete bool, err error) {
	agents, err := agentsOf(r)
	complete = true
	for _, a := range agents {
		switch complete = complete && a.State != ""; {
		case a.State == wire.Destroyed || !agentconfig.MayRefer(wire.Config(a.Raw)):
		case !jsontext.Value(a.Raw).IsValid(): // a duplicate field can hide a reference
			return false, fmt.Errorf("agent %.64q has a duplicate field", a.Name)
		default:
			u.addAgent(r.Key, a.Name, a.Config(), "until it is destroyed or gets another config")
		}
	}
	return complete, err
}

// Unused files and secret versions are collected after Retention. Every replica checks for them once
// per collectEvery.
const (
	Retention    = 24 * time.Hour
	collectEvery = time.Hour
)

// Age updates the time since which something has been unused, which is zero while it is in use.
// expired is true if it can now be deleted.
func Age(unusedSince time.Time, inUse bool, now time.Time) (next time.Time, expired bool) {
	switch {
	case inUse:
		return time.Time{}, false
	case unusedSince.IsZero():
		return now.UTC(), false
	}
	return unusedSince, now.Sub(unusedSince) >= Retention
}

// Collector returns a task that calls collect periodically.
func Collector(log *slog.Logger, collect func(context.Context) error) func(context.Context) {
	return func(ctx context.Context) {
		for ctxtime.Sleep(ctx, collectEvery) {
			passCtx, cancel := context.WithTimeout(ctx, collectEvery/2)
			if err := collect(passCtx); err != nil && ctx.Err() == nil && !IsDenied(err) {
				log.Warn("cannot collect what is no longer in use; will retry in an hour", "cause", err)
			}
			cancel()
		}
	}
}
