// Package pacing validates the settings that control how fast a rollout changes hives. Rollouts and
// apps both have them. Start with [Parse].
package pacing

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"muster/wire"
)

// Pace holds the settings, with defaults applied.
type Pace struct {
	Steps                []string
	MaxUnhealthy         int
	HealthyFor, Deadline time.Duration
}

const (
	maxSteps = 100
	lastStep = "100%"
)

// Parse returns the valid settings of a start request.
func Parse(s wire.RolloutStart) (p Pace, err error) {
	p = Pace{Steps: s.Steps, MaxUnhealthy: *cmp.Or(s.MaxOff, new(1))}
	if s.Steps == nil {
		p.Steps = []string{lastStep}
	}
	if p.HealthyFor, err = parseDuration("healthy_for", cmp.Or(s.HealthyFor, "30s")); err != nil {
		return p, err
	}
	if p.Deadline, err = parseDuration("deadline", cmp.Or(s.Deadline, "5m")); err != nil {
		return p, err
	}
	return p, p.Check()
}

// Check returns an error that names the first invalid setting, as a field of a start request.
func (p Pace) Check() error {
	switch {
	case p.MaxUnhealthy < 1:
		return wire.Invalid("max_off", "max_unhealthy (max_off in the NATS API) must be at least 1")
	case p.Deadline <= 0:
		return wire.Invalid("deadline", "deadline must be greater than 0, for example 5m")
	case p.HealthyFor >= p.Deadline:
		return wire.Invalid("healthy_for", "healthy_for (%s) must be shorter than deadline (%s), or every hive would fail", p.HealthyFor, p.Deadline)
	}
	return checkSteps(p.Steps)
}

// parseDuration parses a duration that must not be negative, to whole milliseconds. field names it in
// the error.
func parseDuration(field, text string) (time.Duration, error) {
	d, err := time.ParseDuration(text)
	if err != nil || d < 0 {
		return 0, wire.Invalid(field, "%s must be a duration, for example 30s or 5m", field)
	}
	return d.Truncate(time.Millisecond), nil
}

// checkSteps checks that the steps never decrease and end at 100%. Counts are compared only with
// counts and percentages only with percentages, because whether "5" exceeds "10%" depends on the
// size of the fleet.
func checkSteps(steps []string) error {
	if len(steps) == 0 || len(steps) > maxSteps || steps[len(steps)-1] != lastStep {
		return wire.Invalid("steps", `steps must end with "100%%" and have at most %d entries, for example ["1","10%%","100%%"]`, maxSteps)
	}
	previous := map[bool]int{} // last count (false) and last percentage (true)
	for i, step := range steps {
		n, isPercent := ParseStep(step)
		field := fmt.Sprintf("steps[%d]", i)
		if n == 0 {
			return wire.Invalid(field, `%s must be a number of hives of at least "1", or a percentage from "1%%" to "100%%"`, field)
		}
		if n < previous[isPercent] {
			return wire.Invalid(field, "%s is smaller than an earlier step; steps are cumulative and count all hives changed so far", field)
		}
		previous[isPercent] = n
	}
	return nil
}

// ParseStep parses a count such as "5" or a percentage such as "10%". n is 0 if step is invalid.
func ParseStep(step string) (n int, isPercent bool) {
	digits, isPercent := strings.CutSuffix(step, "%")
	n, err := strconv.Atoi(digits)
	if err != nil || n < 1 || isPercent && n > 100 || strconv.Itoa(n) != digits {
		return 0, false
	}
	return n, isPercent
}
