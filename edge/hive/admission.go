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

// admission separates an agent's declared config from the one in force. They differ while the
// declared one is rejected: the agent then keeps its process, checks, registration and restarts.
type admission struct {
	desired  string           // the declared config, "" for none
	config   string           // the config in force, "" for none
	spec     agentconfig.Spec // of config; zero unless the hive runs configs
	rejected string           // why desired cannot be run
	warning  string

	unidentified bool // the hive adopted a process whose config it does not know
}

// parseConfig returns a Spec that has a command only if the runner can start it. An invalid service
// is an error, but does not prevent a start.
func parseConfig(config string) (agentconfig.Spec, error) {
	spec, err := agentconfig.Parse(wire.Config(config))
	if invalid, ok := errors.AsType[*agentconfig.Error](err); ok && !strings.HasPrefix(invalid.Field, "service") {
		return agentconfig.Spec{}, err
	}
	return spec, err
}

func hasCommand(config string) bool {
	spec, err := agentconfig.Parse(wire.Config(config))
	invalid, ok := errors.AsType[*agentconfig.Error](err)
	return spec.Command != nil || ok && invalid.Field == "command"
}

func equalConfigs(a, b string) bool { return agentconfig.Equal(wire.Config(a), wire.Config(b)) }

// accept puts a config in force. Another spelling of the same JSON value is no change.
func (p *plan) accept(a *agent, config string) {
	switch {
	case equalConfigs(config, a.config):
	case equalConfigs(config, a.has):
		a.config = a.has
	default:
		a.config = config
	}
	if a.unidentified = false; p.backends {
		a.spec, _ = parseConfig(a.config) // admit reports the error
	}
}

// admit decides which config is in force after the agent's declaration has changed.
func (p *plan) admit(a *agent) {
	a.rejected, a.warning = "", ""
	switch {
	case a.wanted == "":
	case a.former || a.unverified: // a predecessor is destroyed with its own config
	case p.backends && a.wanted == wire.Destroyed:
		p.accept(a, "")
	case p.backends:
		p.admitToRunner(a)
	default:
		p.accept(a, a.desired)
		if p.cannotRun != nil && a.wanted == wire.Up && hasCommand(a.desired) {
			a.rejected = p.cannotRun.Error()
		}
	}
}

func (p *plan) admitToRunner(a *agent) {
	spec, err := parseConfig(a.desired)
	protected := a.spec.Command != nil || a.unidentified
	if err == nil && spec.Command == nil && protected && a.wanted != wire.Offline && !equalConfigs(a.desired, "") {
		err = errNoCommand
	}
	problem := textOf(err)
	switch {
	case err == nil, spec.Command != nil && (!protected || equalConfigs(a.desired, a.config)):
		p.accept(a, a.desired)
	case a.unidentified && a.wanted == wire.Paused: // with an invalid config the runner freezes whatever runs
		a.config = a.desired
	case a.spec.Command != nil:
		problem += "; the last accepted config stays in force"
	}
	if a.warning = spec.Warning(); a.wanted == wire.Up {
		a.rejected = problem
	} else if err != nil { // an invalid config never hinders a stop
		a.warning = problem
	}
}

// cannotStart reports whether the agent's config is rejected and there is none to fall back on.
func (a *agent) cannotStart() bool { return a.rejected != "" && a.spec.Command == nil }
