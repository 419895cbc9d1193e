package plan

import (
	"errors"
	"strings"

	"muster/edge/hive/runner"
	"muster/internal/agentconfig"
	"muster/wire"
)

var errNoCommand = errors.New(`config has no "command" (declare {} to stop the process)`)

// admission separates the config declared for an agent from the config that the hive has accepted.
// With --run, they can differ while the declared config is rejected: the agent then keeps the
// process, health checks, service registration and restart behaviour of the accepted one.
//
// With --run (Options.RunsConfigs), the runner starts the command in a config. With --on-change,
// the hive passes configs unchecked to that hook. With neither flag, it rejects a config that has a
// command.
type admission struct {
	desiredConfig string           // the declared config, as JSON; "" for none
	config        string           // the accepted config; "" for none
	spec          agentconfig.Spec // config, parsed; zero unless the hive runs configs (--run)
	rejected      string           // why desiredConfig cannot be run; "" if it can, or if the desired state is not up
	warning       string           // a problem with desiredConfig that is reported but does not count as a rejection

	unidentified bool // the agent's process survived a restart of the hive, and its config is unknown
}

// ParseConfig parses a config. If it is invalid, the Spec is empty, so that nothing is started. The
// exception is an invalid "service" field: the error is then returned with a Spec whose command can
// be started.
func ParseConfig(config string) (agentconfig.Spec, error) {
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

// acceptConfig makes config the agent's accepted config. If config is the same JSON value as
// a.config, or as the config that was last applied to the agent (appliedConfig), the existing text
// is reused, so that a reformatted config does not count as a change.
func (p *Plan) acceptConfig(a *agent, config string) {
	if !equalConfigs(config, a.config) {
		a.incidents.forgetCrashes()
	}
	switch {
	case equalConfigs(config, a.config):
	case equalConfigs(config, a.appliedConfig):
		a.config = a.appliedConfig
	default:
		a.config = config
	}
	if a.unidentified = false; p.opts.RunsConfigs {
		a.spec, _ = ParseConfig(a.config) // admit reports the error
		a.stopTimeout = max(a.stopTimeout, a.spec.Stop.Timeout)
	}
}

// admit accepts or rejects the agent's declared config after its declaration has changed.
func (p *Plan) admit(a *agent) {
	a.rejected, a.warning, a.staging = "", "", staging{staged: a.staged, fetching: a.fetching}
	switch {
	case a.desiredState == "": // not declared, or its declared state is unreadable
	// A former agent of the same name must be destroyed first, or the hive is still checking
	// whether it must (unverified). Leave a.config alone, because that agent is destroyed with its
	// own config.
	case a.destroyFirst || a.unverified:
	case p.opts.RunsConfigs && a.desiredState == wire.Destroyed:
		p.acceptConfig(a, "")
	case p.opts.RunsConfigs:
		p.admitToRunner(a)
	default:
		p.acceptConfig(a, a.desiredConfig)
		if p.opts.CannotRun != nil && a.desiredState == wire.Up && hasCommand(a.desiredConfig) {
			a.rejected = p.opts.CannotRun.Error()
		}
	}
}

// admitToRunner is admit for a hive with --run. An agent is protected if its accepted config has a
// command, or may have one (unidentified). An invalid config does not replace the accepted spec of
// a protected agent. Nor does a config without a command, unless it is "" or {}, or the desired
// state is offline.
func (p *Plan) admitToRunner(a *agent) {
	spec, err := ParseConfig(a.desiredConfig)
	protected := a.spec.Command != nil || a.unidentified
	if err == nil && spec.Command == nil && protected && a.desiredState != wire.Offline && !equalConfigs(a.desiredConfig, "") {
		err = errNoCommand
	}
	problem := ErrorText(err)
	switch {
	case err == nil, spec.Command != nil && (!protected || equalConfigs(a.desiredConfig, a.config)):
		// A config that keeps the process needs no program.
		findProgram := protected && spec.Command != nil && !runner.SameProcess(a.config, a.desiredConfig)
		if !p.deferAcceptance(a, spec.HasAssets(), findProgram) {
			p.acceptConfig(a, a.desiredConfig)
		}
	// An unidentified agent has no accepted config, and the runner stops a process whose config is
	// empty. Pass it the rejected config instead, so that it only freezes the process.
	case a.unidentified && a.desiredState == wire.Paused:
		a.config = a.desiredConfig
	case a.spec.Command != nil:
		problem += "; the last accepted config stays in effect"
	}
	if a.warning = spec.Warning(); a.desiredState == wire.Up {
		a.rejected = problem
	} else if err != nil { // only a warning, because an invalid config must not prevent pausing or stopping
		a.warning = problem
	}
}

// keepsOldConfig reports whether the declared config is rejected, or is not staged yet.
func (a *agent) keepsOldConfig() bool { return a.rejected != "" || a.awaitsAssets }

// cannotStart reports whether neither the declared config nor an accepted one can be started.
func (a *agent) cannotStart() bool { return a.keepsOldConfig() && a.spec.Command == nil }
