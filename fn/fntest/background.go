package fntest

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/go-json-experiment/json"

	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/wire"
)

// This file does the work that a replica does without a request.

// Advance moves the time forward. It fires each timer, applies each tick of a schedule, and deletes each
// expired record, at its time.
func (r *Runner[R]) Advance(d time.Duration) {
	r.t.Helper()
	end := r.Now.Add(d)
	for next := r.nextDue(); next.run != nil && !next.at.After(end); next = r.nextDue() {
		if next.at.After(r.Now) {
			r.Now = next.at
		}
		next.run()
		r.drain()
	}
	r.Now = end
}

// Outage moves the time forward while no replica runs. What became due meanwhile happens at its end, and
// the missed ticks of each schedule become one.
func (r *Runner[R]) Outage(d time.Duration) {
	r.t.Helper()
	r.nextDue() // starts the schedules
	r.Now = r.Now.Add(d)
	r.Advance(0)
}

// due is work that waits for a time. key and name order work of the same time.
type due struct {
	at        time.Time
	key, name string
	run       func()
}

// nextDue returns the earliest work, or the zero value.
func (r *Runner[R]) nextDue() (first due) {
	consider := func(d due) {
		if first.run == nil || cmp.Or(d.at.Compare(first.at), cmp.Compare(d.key, first.key), cmp.Compare(d.name, first.name)) < 0 {
			first = d
		}
	}
	request := func(what, op, key string, body []byte, hops int) {
		r.later(what+" of "+key, hops, func() error {
			_, err := r.run(op, key, body, hops)
			return err
		})
	}
	for id, timer := range r.timers {
		consider(due{timer.Due, id.key, id.name, func() {
			delete(r.timers, id)
			request("timer "+id.name, timer.Op, id.key, timer.Body, timer.Hops)
		}})
	}
	for i, s := range r.def.Schedules {
		if i == len(r.ticks) {
			r.ticks = append(r.ticks, s.Next(r.Now).Due)
		}
		consider(due{r.ticks[i], s.Key, "_" + s.ID(), func() {
			r.ticks[i] = s.Next(r.Now).Due
			request("schedule "+s.Op, s.Op, s.Key, []byte(core.TickBody), 0)
		}})
	}
	if r.def.Expiry > 0 {
		for key, changed := range r.changed {
			consider(due{changed.Add(r.def.Expiry), key, "", func() { r.store(key, core.Outcome{}, 0) }})
		}
	}
	return first
}

func (r *Runner[R]) react(kind, key string, change custom.Transition, hops int) {
	r.later("reaction to "+kind+" "+key, 0, func() error {
		messages, err := r.def.Reactions[kind].Run(r.def, r.input(key, hops), change)
		r.send(messages)
		return err
	})
}

func (r *Runner[R]) send(messages []core.Message) {
	for _, m := range messages {
		switch key := core.KeyOf(m.Keys[len(m.Keys)-1]); {
		case m.Queue == r.def.Name:
			op, check := r.def.Target(m)
			r.later("send to "+op.Name+" of "+key, m.Hops, func() error {
				_, err := r.apply(op, check, r.input(key, m.Hops), m.Body)
				return err
			})
		case m.Queue != custom.Jobs(r.def.Name):
			r.recordSend(m.Queue, m.Op, m.Keys, m.Body)
		case m.Op == core.JobAwaited:
			r.await(m, key)
		default:
			r.later("effect "+m.Op+" of "+key, m.Hops, func() error {
				_, err := r.def.Effects[m.Op].Run(r.t.Context(), m.ID, key, m.Body)
				return err
			})
		}
	}
}

func (r *Runner[R]) recordSend(function, op string, tokens []string, body []byte) {
	keys := slices.Clone(tokens)
	for i, token := range tokens {
		keys[i] = core.KeyOf(token)
	}
	r.Sent = append(r.Sent, Send{function + "." + op, keys, string(body)})
}

// awaited is an effect or a send whose outcome returns to an op.
type awaited struct {
	core.Awaited
	job core.Input
}

func (r *Runner[R]) await(m core.Message, key string) {
	a := awaited{job: core.Input{Key: key, ID: m.ID, Hops: m.Hops}}
	if err := json.Unmarshal(m.Body, &a.Awaited); err != nil {
		r.t.Fatalf("decode a job: %v", err)
	}
	if a.Function != "" && a.Function != r.def.Name {
		r.recordSend(a.Function, a.Op, a.Keys, a.Body)
		r.awaited = append(r.awaited, a)
		return
	}
	r.later(a.Name()+" of "+key, 0, func() (err error) {
		var result []byte
		switch {
		case m.Hops > wire.HopsMax:
			err = errHopLimit()
		case a.Function == "":
			result, err = r.def.Effects[a.Op].Run(r.t.Context(), m.ID, key, a.Body)
		default:
			result, err = r.run(a.Op, core.KeyOf(a.Keys[0]), a.Body, m.Hops)
		}
		return r.finish(a, result, err)
	})
}

// finish queues the outcome of a. It returns a failure that no op receives.
func (r *Runner[R]) finish(a awaited, result []byte, err error) error {
	var failure *wire.Error
	if err != nil {
		failure = core.WireError(err)
	}
	a.job.Time = r.Now
	messages, isHandled, encodeErr := r.def.Outcome(a.Awaited, a.job, result, failure)
	if r.send(messages); !isHandled {
		return cmp.Or(encodeErr, err)
	}
	return nil
}

func errHopLimit() error {
	return wire.Errorf(wire.HopLimitExceeded, "a chain of more than %d sends led to this one", wire.HopsMax)
}

// later queues background work for drain.
func (r *Runner[R]) later(what string, hops int, work func() error) {
	r.pending = append(r.pending, func() (err error) {
		if hops > wire.HopsMax {
			err = errHopLimit()
		} else if err = work(); err == nil {
			return nil
		}
		return fmt.Errorf("%s: %w", what, err)
	})
}

// maxBackgroundWork ends a chain of results that a replica would only slow down.
const maxBackgroundWork = 20 * core.FastSteps

func (r *Runner[R]) drain() {
	r.t.Helper()
	for done := 0; len(r.pending) > 0; done++ {
		if done == maxBackgroundWork {
			r.t.Fatalf("sends, effects and results are still running after %d steps; check the function for a loop", done)
		}
		work := r.pending[0]
		r.pending = r.pending[1:]
		if err := work(); err != nil && r.OnDeadLetter != nil {
			r.OnDeadLetter(err)
		} else if err != nil {
			r.t.Errorf("dead letter: %v", err)
		}
	}
}
