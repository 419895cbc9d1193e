package hive

import (
	"errors"
	"strings"

	"muster/internal/agentconfig"
	"muster/wire"
)

var (
	errNoCommand  = errors.New(`config has no "command" (declare {} to stop the process)`)
	errNoExecutor = errors.New("this hive does not run commands: start it with --run or --on-change")
	errDemoOnly   = errors.New("this demo hive does not run commands: use muster up --run, or muster hive with --run or --on-change")
)

// admission separates the config declared for an agent (a program that the hive manages) from the
// config that the hive has accepted. They differ while the declared config is rejected: the agent
// then keeps the process, health checks, registration and restart behaviour of the accepted one.
type admission struct {
	desiredConfig string           // the declared config, as JSON; "" for none
	config        string           // the accepted config; "" for none
	spec          agentconfig.Spec // config, parsed; zero unless the hive runs configs (--run)
	rejected      string           // why desiredConfig cannot be run
	warning       string           // a problem with desiredConfig that does not affect the desired state

	unidentified bool // the hive adopted a process whose config it does not know
}

// parseConfig returns a Spec that has a command only if that command can be started. An invalid
// "service" field is returned as an error, but does not prevent a start.
func parseConfig(config string) (agentconfig.Spec, error) {
	spec, err := agentconfig.Parse(wire.Config(config))
	if invalid, ok := errors.AsType[*agentconfig.Error](err); ok && !strings.HasPrefix(invalid.Field, "service") {
		return agentconfig.Spec{}, err
	}
	return spec, err
}

// hasCommand reports whether a config has a "command" field, valid or not.
func hasCommand(config string) bool {
	spec, err := agentconfig.Parse(wire.Config(config))
	invalid, ok := errors.AsType[*agentconfig.Error](err)
	return spec.Command != nil || ok && invalid.Field == "command"
}

func equalConfigs(a, b string) bool { return agentconfig.Equal(wire.Config(a), wire.Config(b)) }

// accept makes config the agent's accepted config. If it is the same JSON value as the accepted or
// applied config, the existing text is reused, so that reformatting causes no change.
func (p *plan) accept(a *agent, config string) {
	switch {
	case equalConfigs(config, a.config):
	case equalConfigs(config, a.appliedConfig):
		a.config = a.appliedConfig
	default:
		a.config = config
	}
	if a.unidentified = false; p.runsConfigs {
		a.spec, _ = parseConfig(a.config) // admit reports the error
	}
}

// admit accepts or rejects the agent's declared config after its declaration has changed.
func (p *plan) admit(a *agent) {
	a.rejected, a.warning = "", ""
	switch {
	case a.desiredState == "":
	case a.destroyFirst || a.unverified: // an earlier agent of this name is destroyed with its own config
	case p.runsConfigs && a.desiredState == wire.Destroyed:
		p.accept(a, "")
	case p.runsConfigs:
		p.admitToRunner(a)
	default:
		p.accept(a, a.desiredConfig)
		if p.cannotRun != nil && a.desiredState == wire.Up && hasCommand(a.desiredConfig) {
			a.rejected = p.cannotRun.Error()
		}
	}
}

// admitToRunner is admit for a hive that runs configs itself. An agent is protected if it has, or
// may have, a working command: an invalid or command-less config must not replace that command.
func (p *plan) admitToRunner(a *agent) {
	spec, err := parseConfig(a.desiredConfig)
	protected := a.spec.Command != nil || a.unidentified
	if err == nil && spec.Command == nil && protected && a.desiredState != wire.Offline && !equalConfigs(a.desiredConfig, "") {
		err = errNoCommand
	}
	problem := textOf(err)
	switch {
	case err == nil, spec.Command != nil && (!protected || equalConfigs(a.desiredConfig, a.config)):
		p.accept(a, a.desiredConfig)
	case a.unidentified && a.desiredState == wire.Paused: // given an invalid config, the runner freezes the existing process
		a.config = a.desiredConfig
	case a.spec.Command != nil:
		problem += "; the last accepted config stays in effect"
	}
	if a.warning = spec.Warning(); a.desiredState == wire.Up {
		a.rejected = problem
	} else if err != nil { // an invalid config never prevents a stop
		a.warning = problem
	}
}

// cannotStart reports whether the agent's config is rejected and there is none to fall back on.
func (a *agent) cannotStart() bool { return a.rejected != "" && a.spec.Command == nil }
