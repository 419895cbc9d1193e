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

// admission separates the config declared for an agent (a program on this host) from the config
// that the hive (the daemon that manages the agents) has accepted. They differ while the declared
// config is rejected: the agent then keeps the process, health checks, service registration and
// restart behaviour of the accepted one.
//
// The hive either starts the command in a config with its built-in runner (--run;
// plan.runsConfigs), or passes configs unchecked to the operator's shell command (--on-change).
// plan is the hive's state machine. The desired states are up, paused (frozen), offline (stopped)
// and destroyed.
type admission struct {
	desiredConfig string           // the declared config, as JSON; "" for none
	config        string           // the accepted config; "" for none
	spec          agentconfig.Spec // config, parsed; zero unless the hive runs configs (--run)
	rejected      string           // why desiredConfig cannot be run; "" if it can, or the agent is not to be up
	warning       string           // a problem with desiredConfig that does not keep the agent from its desired state

	unidentified bool // the agent's process survived a restart of the hive, and its config is unknown
}

// parseConfig returns a Spec that has a command only if that command can be started. An invalid
// "service" field (the agent's service registration) is returned as an error, but does not prevent
// a start.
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

// acceptConfig makes config the agent's accepted config. If it is the same JSON value as the accepted
// config, or as the config of the last finished change (appliedConfig), the existing text is
// reused, so that reformatting causes no change.
func (p *plan) acceptConfig(a *agent, config string) {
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
	case a.desiredState == "": // not declared, or its declared state is unreadable
	// An earlier agent of this name must be destroyed first, or may have to be (unverified). Keep
	// that agent's config for the destruction.
	case a.destroyFirst || a.unverified:
	case p.runsConfigs && a.desiredState == wire.Destroyed:
		p.acceptConfig(a, "")
	case p.runsConfigs:
		p.admitToRunner(a)
	default:
		p.acceptConfig(a, a.desiredConfig)
		if p.cannotRun != nil && a.desiredState == wire.Up && hasCommand(a.desiredConfig) {
			a.rejected = p.cannotRun.Error() // errNoExecutor or errDemoOnly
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
		p.acceptConfig(a, a.desiredConfig)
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
