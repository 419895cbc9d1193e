// Package precheck finds the probable mistakes in a change before it is sent: configs that a hive would
// reject ([Lint]), and labels that stop an app ([Relabelling]). `muster apply` and the op commands share it.
package precheck

import (
	"errors"

	"muster/internal/agentconfig"
	"muster/wire"
)

// Warning describes a probable mistake in a config. It is not an error, because a hook may accept
// any config.
type Warning struct {
	Field         string // dotted path within the config, or "" for the whole config
	Text          string
	RunnerRejects bool // the built-in runner would not start the agent
}

// Lint returns a warning about config, or nil. previous is the agent's current config, or "" if it
// has none.
func Lint(config, previous wire.Config) *Warning {
	const rejectionNote = "; `muster hive --run` would reject this config"
	spec, err := agentconfig.Parse(config)
	if e, ok := errors.AsType[*agentconfig.Error](err); ok {
		return &Warning{e.Field, e.Error() + rejectionNote, true}
	}
	if text := spec.Warning(); text != "" {
		return &Warning{Field: spec.Suspect(), Text: text}
	}
	if before, _ := agentconfig.Parse(previous); before.Command != nil && spec.Command == nil && len(spec.Unknown) > 0 {
		return &Warning{Text: `config has no "command", but the config that it replaces has one` + rejectionNote, RunnerRejects: true}
	}
	return nil
}
