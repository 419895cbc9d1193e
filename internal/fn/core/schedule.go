package core

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"muster/internal/cron"
	"muster/internal/custom"
	"muster/wire"
)

// TickBody is the request of a schedule's op.
const TickBody = "{}"

// Schedule requests an op on one record at recurring times.
type Schedule struct {
	When, Op, Key string

	times cron.Schedule
}

// AddSchedule adds a schedule to f.
func (f *Function) AddSchedule(when, name, key string) {
	what := "schedule of " + name
	times, err := cron.Parse(when)
	f.check(what, errors.Join(err, wire.CheckKey(f.Key, key)))
	if op := f.changeOp(what, name); op != nil {
		if err := op.Check([]byte(TickBody)); err != nil && !isPostponed(err) {
			f.check(what, errors.New("a tick has an empty request, so the op may have no required field"))
		}
	}
	s := Schedule{when, name, key, times}
	if slices.ContainsFunc(f.Schedules, func(other Schedule) bool { return other.ID() == s.ID() }) {
		f.check(what, errors.New("it has been added twice"))
	}
	f.Schedules = append(f.Schedules, s)
}

// ID identifies the schedule among all builds of its function. A schedule that is edited is a new one.
func (s Schedule) ID() string {
	return fmt.Sprintf("%.8x", sha256.Sum256([]byte(s.When+"\n"+s.Op+"\n"+s.Key)))
}

// Next returns the first tick after a time. The ticks that were missed until then are dropped.
func (s Schedule) Next(after time.Time) custom.Tick {
	return custom.Tick{When: s.When, Op: s.Op, Key: s.Key, Due: s.times.Next(after)}
}
