package call

import (
	"cmp"
	"context"
	"errors"
	"reflect"

	"muster/cmd/muster/cli"
	"muster/internal/agentconfig"
	"muster/wire"
)

// plan is what `muster apply` does to one hive, and the line that it prints of that.
type plan struct {
	Hive     string                      `json:"hive"`
	Revision uint64                      `json:"revision"` // that it builds on; once it is carried out, the new one
	Changed  bool                        `json:"changed"`  // it is carried out
	Agents   map[string]wire.AgentChange `json:"agents"`   // those that differ

	body     wire.Apply
	readOnly bool                // the user may not send declare.apply
	warnings map[string]*warning // by agent
	blocked  error               // why the hive must keep its declaration
}

// draw finds what would change.
func (p *plan) draw(ctx context.Context, to *caller) error {
	var now wire.Declaration
	if err := to.ask(ctx, wire.Subject(wire.Declare, "view", p.Hive), nil, &now); err != nil && !is(err, wire.HiveNotDeclared) {
		return err
	}
	for name, agent := range p.body.Agents {
		// Older replicas and hives compare bytes, and would restart an agent whose keys were reordered.
		if stored := now.Agents[name].Config; stored != "" && agent.Config != "" && agentconfig.Equal(stored, agent.Config) {
			agent.Config = stored
		}
	}
	then, err := p.dryRun(ctx, to, now)
	if err != nil {
		return err
	}
	p.Revision, p.Agents = now.Revision, map[string]wire.AgentChange{}
	for name := range p.body.Agents {
		if from, there := now.Agents[name]; !there {
			p.Agents[name] = wire.AgentChange{To: new(then[name])}
		} else if from != then[name] {
			p.Agents[name] = wire.AgentChange{From: &from, To: new(then[name])}
		}
	}
	p.preflight(ctx, to, now.Agents, then)
	return nil
}

// dryRun returns the agents as they would be afterwards.
func (p *plan) dryRun(ctx context.Context, to *caller, now wire.Declaration) (map[string]wire.Agent, error) {
	if p.readOnly {
		then, refusal := predict(now, p.body)
		if refusal != nil {
			return nil, cli.Exit(exitCode(refusal.Code.Status()), refusal)
		}
		return then, nil
	}
	var then wire.Declaration
	dry := p.body
	dry.DryRun = true
	err := to.ask(ctx, wire.Subject(wire.Declare, "apply", p.Hive), dry, &then)
	return then.Agents, err
}

// tries is how often a plan is drawn anew because others change its hive.
const tries = 5

// carryOut changes the hive. A plan that somebody has agreed to is carried out only as it was shown, however long that took.
func (p *plan) carryOut(ctx context.Context, to *caller, agreed bool) (err error) {
	for range tries {
		body := p.body
		body.Reply = wire.ReplyBrief
		if agreed && body.IfRevision == nil {
			body.IfRevision = &p.Revision
		}
		var done wire.Declaration
		if err = to.ask(ctx, wire.Subject(wire.Declare, "apply", p.Hive), body, &done); !is(err, wire.RevisionMismatch) {
			p.Revision, p.Changed = done.Revision, done.Changed
			return err
		}
		shown := p.Agents
		if err := p.draw(ctx, to); err != nil || p.blocked != nil || len(p.Agents) == 0 {
			return cmp.Or(err, p.blocked)
		}
		if !reflect.DeepEqual(shown, p.Agents) {
			e := wire.Errorf(wire.RevisionMismatch, "somebody has changed these agents since they were shown; they are left alone")
			return cli.Exit(cli.Conflict, e.With("revision", p.Revision))
		}
	}
	return err
}

func is(err error, code wire.Code) bool {
	e, ok := errors.AsType[*wire.Error](err)
	return ok && e.Code == code
}
