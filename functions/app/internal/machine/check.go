package machine

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"muster/internal/agentconfig"
	"muster/internal/pacing"
	"muster/wire"
)

// Check validates the name and definition of an app. Unlike declare, it rejects every config that the
// hive's runner would reject or warn about.
func Check(name string, def wire.AppApply) error {
	switch {
	case len(name) > wire.AppNameMax:
		return wire.Invalid("app", "an app's name can have at most %d characters", wire.AppNameMax)
	case len(def.Select) == 0 || len(def.Select) > wire.LabelsMax:
		return wire.Invalid("select", "select is required, with 1 to %d labels, such as role: web", wire.LabelsMax)
	case def.Owner != "" && !wire.ValidName(def.Owner):
		return wire.CheckName("owner", def.Owner)
	case !slices.Contains([]string{"", wire.OnFailureHalt, wire.OnFailureRollback}, def.Rollout.OnFailure):
		return wire.Invalid("rollout.on_failure", `rollout.on_failure must be "halt" or "rollback"`)
	case def.MaxHives != nil && (*def.MaxHives < 1 || *def.MaxHives > maxBehind):
		return wire.Invalid("max_hives", "max_hives must be from 1 to %d; omit it for no limit", maxBehind)
	}
	for _, key := range slices.Sorted(maps.Keys(def.Select)) {
		if !wire.ValidName(key) || !wire.ValidName(def.Select[key]) {
			return wire.Invalid("select."+key, "keys and values of select must match %s", wire.NamePattern)
		}
	}
	pace, err := pacing.Parse(startOf(def.Rollout))
	if err != nil {
		e := wire.AsError(err)
		field := strings.Replace(fmt.Sprint(e.Details["field"]), "max_off", "max_unhealthy", 1)
		return wire.Invalid("rollout."+field, "rollout.%s", strings.Replace(e.Message, " (max_off in the NATS API)", "", 1))
	}
	if err := cmp.Or(checkConfig(def.Config, pace.Deadline), checkSchedule(def)); err != nil || def.Release == nil {
		return err
	}
	spec, _ := agentconfig.Parse(def.Config) // checkConfig has validated it
	if err := checkCommand("release", def.Release); err != nil {
		return err
	}
	if program, _, hasSpace := strings.Cut(def.Release[0], " "); hasSpace && len(def.Release) == 1 && !strings.Contains(program, "/") {
		return wire.Invalid("release", "release is one word with a space; separate the program and its arguments with commas")
	}
	return checkProgram("release", def.Release[0], spec)
}

// checkProgram fails if a program such as ./web cannot be among the config's files.
func checkProgram(field, program string, spec agentconfig.Spec) error {
	program, isLocal := strings.CutPrefix(program, "./")
	i := slices.IndexFunc(spec.Files, func(f agentconfig.File) bool { return f.Path == program })
	switch {
	case !isLocal || spec.Dir != "":
	case i < 0 && !slices.ContainsFunc(spec.Files, func(f agentconfig.File) bool {
		return f.Directory && (f.Path == "." || strings.HasPrefix(program, f.Path+"/"))
	}):
		return wire.Invalid(field, "%s starts ./%s, which is not in config.files", field, program)
	case i >= 0 && !spec.Files[i].Executable:
		return wire.Invalid("config.files."+program, "config.files.%s is the command, so it needs executable: true", program)
	}
	return nil
}

func checkConfig(config wire.Config, deadline time.Duration) error {
	spec, err := agentconfig.Parse(config)
	if invalid, ok := errors.AsType[*agentconfig.Error](err); ok {
		return wire.Invalid("config."+invalid.Field, "%v", invalid)
	} else if err != nil || spec.Command == nil {
		return wire.Invalid("config", "config is required, with a command")
	}
	if i := slices.IndexFunc(spec.Unknown, func(name string) bool { return name == "release" || name == "schedule" || name == "max_hives" }); i >= 0 {
		return wire.Invalid("config."+spec.Unknown[i], "%s belongs beside config, not in it", spec.Unknown[i])
	} else if len(spec.Unknown) > 0 {
		return wire.Invalid("config."+spec.Suspect(), "%s", spec.Warning())
	}
	if err := checkProgram("config.command", spec.Command[0], spec); err != nil {
		return err
	}
	if spec.Stop.Timeout >= deadline {
		return wire.Invalid("rollout.deadline", "rollout.deadline is %v, and must be longer than config.stop.timeout, which is %v", deadline, spec.Stop.Timeout)
	}
	if spec.Service.Name != "" && spec.Service.Drain >= deadline {
		return wire.Invalid("rollout.deadline", "rollout.deadline is %v, and must be longer than config.service.drain, which is %v", deadline, spec.Service.Drain)
	}
	for _, field := range []string{agentconfig.AppField, agentconfig.RestartField, agentconfig.ScheduleField} {
		if agentconfig.Field(config, field) != nil {
			return wire.Invalid("config."+field, "config.%s is set by Muster; remove it", field)
		}
	}
	return nil
}
