package apply

import (
	"cmp"
	"context"
	"reflect"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/precheck"
	"muster/internal/agentconfig"
	"muster/wire"
)

// plan is the change that `muster apply` makes to one hive. The exported fields form the line of
// JSON that the command prints for the hive.
type plan struct {
	Hive     string                          `json:"hive"`
	Revision uint64                          `json:"revision"`         // the declaration's revision that compute read; apply sets it to the resulting one
	Changed  bool                            `json:"changed"`          // apply has changed the declaration
	Agents   map[string]wire.AgentChange     `json:"agents"`           // only the agents that differ, by name
	Labels   map[string]precheck.LabelChange `json:"labels,omitempty"` // only the labels that differ
	Stops    []string                        `json:"stops,omitempty"`  // the apps that the new labels stop on this hive

	body       wire.Apply                   // the declare.apply request, built from the files
	labelsOnly bool                         // the files give labels, but no agents
	readOnly   bool                         // the user lacks permission for declare.apply, even as a dry run
	warnings   map[string]*precheck.Warning // by agent name
	blocked    error                        // if not nil, the reason why the hive must be skipped
}

// compute fetches the hive's declaration and sets the plan's revision, agent changes and warnings.
// It changes nothing on the server.
func (p *plan) compute(ctx context.Context, client *caller.Client) error {
	if p.labelsOnly {
		return nil
	}
	var current wire.Declaration
	if err := client.Request(ctx, wire.Subject(wire.Declare, "view", p.Hive), nil, &current); err != nil && !caller.HasCode(err, wire.HiveNotDeclared) {
		return err
	}
	for name, agent := range p.body.Agents {
		// If the configs are equal as JSON, send the stored bytes. Older servers and hives compare
		// configs byte by byte, and would restart an agent whose config only has its keys
		// reordered.
		if stored := current.Agents[name].Config; stored != "" && agent.Config != "" &&
			(agentconfig.Equal(stored, agent.Config) || agentconfig.Satisfies(stored, agent.Config)) {
			agent.Config = stored
		}
	}
	next, err := p.dryRun(ctx, client, current)
	if err != nil {
		return err
	}
	p.Revision, p.Agents = current.Revision, map[string]wire.AgentChange{}
	for name := range p.body.Agents {
		if from, exists := current.Agents[name]; !exists {
			p.Agents[name] = wire.AgentChange{To: new(next[name])}
		} else if from != next[name] {
			p.Agents[name] = wire.AgentChange{From: &from, To: new(next[name])}
		}
	}
	p.preflight(ctx, client, current.Agents, next)
	return nil
}

// dryRun returns the agents as they would be after p.body is applied to current. For a read-only
// user, it computes the result locally instead of sending a dry run to the server.
func (p *plan) dryRun(ctx context.Context, client *caller.Client, current wire.Declaration) (map[string]wire.Agent, error) {
	if p.readOnly {
		next, rejection := predict(current, p.body)
		if rejection != nil {
			return nil, cli.Exit(caller.ExitCodeForStatus(rejection.Code.Status()), rejection)
		}
		return next, nil
	}
	var next wire.Declaration
	request := p.body
	request.DryRun = true
	err := client.Request(ctx, wire.Subject(wire.Declare, "apply", p.Hive), request, &next)
	return next.Agents, err
}

// maxApplyAttempts limits the attempts to apply a plan while other writers keep changing the hive.
const maxApplyAttempts = 5

// apply sends the plan's request. confirmed means that the user has approved the displayed diff,
// possibly long ago. The request is then conditional on the revision that the diff was based on. If
// the revision has changed, apply recomputes the diff. It succeeds if the new diff is empty,
// retries if the diff is the same as before, and otherwise fails.
func (p *plan) apply(ctx context.Context, client *caller.Client, confirmed bool) (err error) {
	for range maxApplyAttempts {
		body := p.body
		body.Reply = wire.ReplyBrief // omit the agents from the reply
		if confirmed && body.IfRevision == nil {
			body.IfRevision = &p.Revision
		}
		var result wire.Declaration
		if err = client.Request(ctx, wire.Subject(wire.Declare, "apply", p.Hive), body, &result); !caller.HasCode(err, wire.RevisionMismatch) {
			p.Revision, p.Changed = result.Revision, result.Changed
			return err
		}
		shown := p.Agents
		if err := p.compute(ctx, client); err != nil || p.blocked != nil || len(p.Agents) == 0 {
			return cmp.Or(err, p.blocked)
		}
		if !reflect.DeepEqual(shown, p.Agents) {
			e := wire.Errorf(wire.RevisionMismatch, "another user changed these agents after the diff was shown, so the hive was skipped")
			return cli.Exit(cli.Conflict, e.With("revision", p.Revision))
		}
	}
	return err
}
