package machine

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/agentconfig"
	"muster/internal/cron"
	"muster/wire"
)

// This file starts the runs of a scheduled app. Each tick of the good version's schedule gets a run or is
// recorded as missed, in the same write that advances [App.NextTick].

// maxLate is how long a tick may wait for a hive or for the previous run, unless the next tick comes first.
const maxLate = 5 * time.Minute

// WithSchedule returns the config of a definition that has passed [Check]. The config includes the
// schedule, so that a rollback restores it and a hive does not keep the command running.
func WithSchedule(def wire.AppApply) wire.Config {
	if def.Schedule == "" {
		return def.Config
	}
	quoted, _ := jsontext.AppendQuote(nil, def.Schedule) // it was decoded from JSON
	return agentconfig.WithField(def.Config, agentconfig.ScheduleField, quoted)
}

func checkSchedule(def wire.AppApply) error {
	if def.Schedule == "" {
		return nil
	} else if _, err := cron.Parse(def.Schedule); err != nil {
		return wire.Invalid("schedule", "%v", err)
	}
	for _, field := range []string{"check", "service"} {
		if agentconfig.Field(def.Config, field) != nil {
			return wire.Invalid("config."+field, "config.%s needs a command that keeps running, so it cannot be combined with schedule; make the job an app of its own", field)
		}
	}
	return nil
}

func (p *pass) tick() {
	text := p.good.schedule
	if p.Removed {
		text = ""
	}
	if text == p.Schedule && (text == "" || p.Now.Before(p.NextTick)) {
		return
	}
	schedule, _ := cron.Parse(text) // Check has validated it, and "" has no ticks
	if text != p.Schedule {
		p.Schedule, p.NextTick = text, schedule.Next(p.Now)
		return
	}
	h, why := p.chooseHive(wire.RunSchedule, "")
	if r := p.blockingRun(wire.RunSchedule); r != nil {
		h, why = nil, r.describe()
	} else if h != nil {
		why = "Muster could not start it in time"
	}
	first := p.NextTick
	if earliest := p.Now.Add(-maxLate); p.NextTick.Before(earliest) {
		p.NextTick = schedule.Next(earliest)
	}
	for next := schedule.Next(p.NextTick); !next.After(p.Now) && !next.IsZero(); next = schedule.Next(next) {
		p.NextTick = next
	}
	if !p.NextTick.Equal(first) {
		p.miss(first, why)
	}
	if h != nil && !p.NextTick.After(p.Now) {
		p.addRun(wire.AppRun{Kind: wire.RunSchedule, Version: h.Version, Hive: h.Name}, p.Now)
		p.NextTick = schedule.Next(p.Now)
	}
}

// miss records that ticks have passed without a run. Consecutive misses share one entry.
func (p *pass) miss(tick time.Time, why string) {
	r := p.latestRun(func(r Run) bool { return r.Kind == wire.RunSchedule })
	if r == nil || r.State != wire.RunMissed {
		p.addRun(wire.AppRun{Kind: wire.RunSchedule, State: wire.RunMissed, Version: p.Good.Number, Ended: p.Now}, tick)
		r = &p.Runs[0]
	}
	r.Ended, r.Detail = p.Now.UTC(), "since "+r.Created.Format(time.RFC3339)+", "+why
}

// untilTick returns when the schedule next needs a decision, or 0.
func (p *pass) untilTick() time.Duration {
	if p.NextTick.IsZero() {
		return 0
	} else if wait := p.NextTick.Sub(p.Now); wait > 0 {
		return wait
	}
	return recheckLater / 2
}

// scheduleFault returns why a scheduled app needs attention, or "". Only a later run that succeeds ends that.
func (p *pass) scheduleFault() string {
	r := p.latestRun(func(r Run) bool { return r.Kind == wire.RunSchedule && (!r.isActive() || r.State == wire.RunUnknown) })
	switch active := p.blockingRun(wire.RunSchedule); {
	case p.good.schedule == "":
	case r != nil && r.State != wire.RunSucceeded:
		advice := "To try again now: muster app run " + p.Name
		if active != nil && (active.Run < r.Run || active.State == wire.RunUnknown) {
			advice = "To go on without that run: muster app cancel " + p.Name + " " + strconv.Itoa(active.Run)
		} else if active != nil {
			advice = fmt.Sprintf("Run %d is under way", active.Run)
		}
		return r.describe() + ". " + advice
	case p.Now.Sub(cmp.Or(p.NextTick, p.Now)) > maxLate:
		return fmt.Sprintf("the run for %s has not started", p.NextTick.Format(time.RFC3339))
	}
	return ""
}
