package plan

import (
	"time"

	"muster/internal/agentconfig"
	"muster/runtime/backoff"
	"muster/wire"
)

// staging is the part of an [agent]'s state that tracks the preparation of a declared config: the
// download of its files and secrets, and the lookup of its program if it would replace another. The
// config is accepted only once both have succeeded. Until then the agent keeps the process, health
// checks and registration of its last accepted config.
type staging struct {
	awaitsAssets bool   // the declared config is valid, but not staged yet
	lookupOnly   bool   // staging it needs no download, and so takes only a moment
	staged       string // the declared config, once it is staged
	fetching     string // the config that is being staged; "" for none

	fetchError    string // why the last attempt failed
	fetchFailures int
	fetchAt       time.Time // earliest time for the next attempt

	prunedFor secretUse // at the agent's last [SecretPrune]
}

// secretUse holds the configs whose secrets an agent needs: the declared one, the accepted one, which
// a restart uses until the declared one is staged, and that of its process.
type secretUse struct {
	declared, accepted, applied string
	known                       bool
}

// SecretPrune is a decision to delete the secrets of an agent that none of Keep names.
type SecretPrune struct {
	Agent string
	Keep  []agentconfig.Spec
}

// DueSecretPrunes returns the idle agents that may have secrets which they no longer need. The caller
// prunes them before it starts another change or download. A rollback arrives from the cluster, and
// can fetch its secrets again. A hive that has not heard from the cluster prunes nothing.
func (p *Plan) DueSecretPrunes() (due []SecretPrune) {
	for _, a := range p.sorted {
		use := secretUse{accepted: a.config, known: true}
		if a.desiredState != "" {
			use.declared = a.desiredConfig
		}
		if a.running {
			use.applied = a.appliedConfig
		}
		if a.change != nil || a.fetching != "" {
			a.prunedFor = secretUse{}
		} else if p.seenLive && use != a.prunedFor {
			a.prunedFor = use
			declared, _ := ParseConfig(use.declared)
			applied, _ := ParseConfig(use.applied)
			due = append(due, SecretPrune{a.name, []agentconfig.Spec{declared, a.spec, applied}})
		}
	}
	return due
}

// RecheckSecrets includes the agent in the next [Plan.DueSecretPrunes].
func (p *Plan) RecheckSecrets(name string) {
	if a := p.agents[name]; a != nil {
		a.prunedFor = secretUse{}
	}
}

// ServiceUsers returns the configs of the agents that should be up and name services in their variables.
func (p *Plan) ServiceUsers() map[string]agentconfig.Spec {
	users := map[string]agentconfig.Spec{}
	for _, a := range p.sorted {
		if len(a.spec.EnvServices) > 0 && (a.running || a.desiredState == wire.Up) {
			users[a.name] = a.spec
		}
	}
	return users
}

// deferAcceptance reports whether the agent's valid, declared config must be staged before it is
// accepted. Only an agent that should be up waits, so that no download delays a stop.
func (p *Plan) deferAcceptance(a *agent, hasAssets, findProgram bool) bool {
	a.lookupOnly = !hasAssets
	a.awaitsAssets = (hasAssets || findProgram) && a.desiredState == wire.Up && a.staged != a.desiredConfig && !equalConfigs(a.desiredConfig, a.config)
	if a.awaitsAssets && !a.running && (a.state == wire.Offline || a.state == wire.Paused) {
		p.acceptConfig(a, "") // do not start the old version in the meantime
	}
	return a.awaitsAssets
}

// Fetch is a decision to stage an agent's declared config.
type Fetch struct {
	Agent    string
	Config   string
	Accepted agentconfig.Spec // the accepted config, which stays in effect meanwhile
	HasRun   bool             // as in [Change]
}

// DueFetches returns the declared configs to stage now, and the agents whose download is
// no longer needed. The caller passes the outcome of each download to FinishFetch, even if it cancels
// it. next is when a failed download is due again, or zero.
func (p *Plan) DueFetches(now time.Time) (start []Fetch, cancel []string, next time.Time) {
	for _, a := range p.sorted {
		switch {
		case a.fetching != "" && (!a.awaitsAssets || a.fetching != a.desiredConfig):
			cancel = append(cancel, a.name)
		case a.fetching != "" || !a.awaitsAssets || a.change != nil: // a change may stage or install files
		case now.Before(a.fetchAt):
			next = Earliest(next, a.fetchAt)
		default:
			a.fetching = a.desiredConfig
			start = append(start, Fetch{a.name, a.fetching, a.spec, a.incidents.HasRun})
		}
	}
	return start, cancel, next
}

// awaitsLookup reports whether the declared config is about to be accepted or refused. The previous
// config is not started in the meantime, as it otherwise would be after a reboot.
func (a *agent) awaitsLookup() bool { return a.awaitsAssets && a.lookupOnly && a.fetchError == "" }

// fetchDue reports whether the declared config should be staged now.
func (a *agent) fetchDue(now time.Time) bool {
	return a.awaitsAssets && a.fetching == "" && !now.Before(a.fetchAt)
}

// FinishFetch records the outcome of the agent's [Fetch]. problem is "" on success.
func (p *Plan) FinishFetch(name, problem string, now time.Time) {
	a := p.agents[name]
	config := a.fetching
	switch a.fetching = ""; {
	case !a.awaitsAssets || config != a.desiredConfig:
		return
	case problem != "":
		a.fetchError, a.fetchAt = problem, now.Add(backoff.After(a.fetchFailures, MinRetryDelay, maxRetryDelay))
		a.fetchFailures++
	default:
		a.staged = config
		p.admit(a)
		p.resetForNewGoal(a)
		a.staged, p.saveNow = "", true
	}
	p.ScheduleReport(now)
}

// fetchProblem returns the error to report for a failing download or lookup, or "".
func (a *agent) fetchProblem() string {
	if a.fetchError != "" && a.running {
		return a.fetchError + "; the previous version keeps running"
	}
	return a.fetchError
}
