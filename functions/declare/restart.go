package declare

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"muster/functions/internal/references"
	"muster/internal/agentconfig"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file makes the two changes to a config that the user does not spell out: it pins the versions
// of secrets, and marks a restart. Both are part of the config, so history, undo, rollouts and the
// in-sync check treat them like any other change.

// restart implements the restart op. It also pins the newest version of each of the agent's secrets.
func (f *function) restart(ctx context.Context, r *spec.Request[struct{}]) (any, error) {
	hive, name := r.IDs[0], r.IDs[1]
	result, err := f.declarations.UpdateAlone(ctx, hive, r.Origin, func(d *document, at store.Position) (v store.Decision, err error) {
		a := d.agent(name)
		switch {
		case at.Revision == 0:
			return v, hiveNotDeclared(hive)
		case a == nil:
			return v, wire.Errorf(wire.AgentNotDeclared, "agent %s is not declared on hive %s", name, hive).With("agent", name)
		case a.state == wire.Offline || a.state == wire.Paused:
			return v, wire.Invalid("agent", "agent %s is %s, so there is nothing to restart; set it up instead", name, a.state)
		}
		config, err := references.Pin(ctx, f.secretBucket, agentconfig.Unpin(wire.Config(a.config)))
		if err != nil {
			return v, err
		}
		// The revision makes the value differ from the last one, even within a second.
		mark := strconv.Quote(f.now().UTC().Format(time.RFC3339) + " " + strconv.FormatUint(at.Revision, 10))
		c, err := parseChange(name, "", wire.Agent{Config: agentconfig.WithField(config, agentconfig.RestartField, jsontext.Value(mark))})
		if err == nil {
			v.Changed, err = applyChanges(d, at.Revision, []change{c}, f.declarations.MaxValue())
		}
		return v, withRecordLocation(err, hive, at.Revision)
	})
	if err != nil {
		return nil, err
	}
	return f.buildReply(hive, result, wire.ReplyBrief), nil
}

// withPins pins the secrets in changes, and then calls next. It does not block, and reads secrets only
// if a change refers to any.
func (f *function) withPins(ctx context.Context, origin store.Origin, changes []change, respond func(any, error), next func()) {
	// Rollouts and apps compare the stored config with theirs, so theirs is stored as it is.
	isExact := strings.HasPrefix(origin.Cause, wire.ByRollout) || strings.HasPrefix(origin.Cause, wire.ByApp)
	refers := false
	for i := range changes {
		c := &changes[i]
		if c.config != nil && !isExact {
			c.requested = wire.Config(c.config)
			refers = refers || agentconfig.MayRefer(c.requested)
		}
		refers = refers || c.patch != nil && !isExact && agentconfig.MayRefer(wire.Config(c.patch))
	}
	if !refers {
		next()
		return
	}
	go func() {
		if err := store.CatchPanic(func() error { return f.pin(ctx, changes, next) }); err != nil {
			respond(nil, err)
		}
	}()
}

func (f *function) pin(ctx context.Context, changes []change, next func()) error {
	for i := range changes {
		for _, value := range []*[]byte{&changes[i].config, &changes[i].patch} {
			if *value == nil {
				continue
			}
			pinned, err := references.Pin(ctx, f.secretBucket, wire.Config(*value))
			if err != nil {
				return err
			}
			if *value, err = compactConfig("config", pinned); err != nil {
				return err
			}
		}
	}
	next()
	return nil
}
