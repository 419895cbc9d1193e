package rollout

import (
	"cmp"
	"context"
	"slices"
	"time"

	"muster/functions/rollout/machine"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

const (
	errandsAtOnce = 128
	errandsBegin  = 500 * time.Millisecond // after what was seen: the rest is the next look's
	errandsEnd    = 3 * time.Second
	forthTries    = 16 // while other agents of the hive are changed all the time
)

func asksOfDeclare() []spec.Ask {
	asks := []spec.Ask{{Function: wire.Declare, Subject: wire.Subject(wire.Declare, "list")}}
	for _, op := range []string{"apply", "history", "undo"} {
		asks = append(asks, spec.Ask{Function: wire.Declare, Subject: wire.Subject(wire.Declare, op, "*")})
	}
	return asks
}

// carryOut returns the answers that there are, also beside an error.
func (f *function) carryOut(ctx context.Context, name string, l *machine.Look, orders []machine.Order) ([]machine.Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, errandsEnd)
	defer cancel()
	answers, began := make([]machine.Answer, len(orders)), time.Now()
	err := each(len(orders), errandsAtOnce, func(i int) (err error) {
		if time.Since(began) > errandsBegin {
			return nil
		}
		o := orders[i]
		e := errand{ask: f.Ask, wanted: f.Wanted, name: name, rollout: &l.Record, hive: l.Hives[o.Hive], seen: l.Sights[o.Hive].Revision}
		e.Order, e.At = o, e.hive.At
		switch o.Verb {
		case machine.Check:
			err = e.check(ctx)
		case machine.Forth:
			err = e.forth(ctx)
		case machine.CallOff:
			err = e.callOff(ctx)
		case machine.Undo:
			err = e.undo(ctx)
		}
		if err == nil {
			answers[i] = e.Answer
		}
		return err
	})
	return slices.DeleteFunc(answers, func(a machine.Answer) bool { return a.Verb == 0 }), err
}

// errand is an order on its way to an answer.
type errand struct {
	machine.Answer
	ask     Ask
	wanted  store.Log
	name    string
	rollout *machine.Record
	hive    machine.Hive
	seen    uint64 // a revision that the hive has had
}

// refusals are what declare would answer again and again.
var refusals = map[wire.Code]machine.Reason{
	wire.AgentDestroyed: machine.Destroyed, wire.CorruptRecord: machine.Unreadable, wire.HiveNotDeclared: machine.Removed,
	wire.RevisionNotFound: machine.Forgotten, wire.TooLarge: machine.Full, wire.AgentNotDeclared: machine.Undeclared,
}

// refused takes an error that is the answer, and returns any other.
func (e *errand) refused(err error) error {
	if why, final := refusals[codeOf(err)]; final {
		e.Left, e.Refused = why, true
		return nil
	}
	return err
}

// codeOf is "" for no error.
func codeOf(err error) wire.Code {
	if err == nil {
		return ""
	}
	return wire.AsError(err).Code
}

// check reads the hive's history back to what is known. Mostly that is one revision.
func (e *errand) check(ctx context.Context) error {
	known := e.At
	e.At = max(known, e.seen) // history leaves out revisions that only stand in for others
	for query := (wire.HistoryQuery{Limit: 2}); ; query.Limit = min(4*query.Limit, wire.HistoryMax) {
		var page wire.History
		if err := e.ask(ctx, wire.Subject(wire.Declare, "history", e.hive.Name), query, &page); err != nil {
			if codeOf(err) == wire.HiveNotDeclared {
				e.Left, err = machine.Removed, nil
			}
			return err
		}
		for i, line := range page.Changes {
			if query.Before == 0 && i == 0 && max(line.Revision, e.seen) < max(known, e.hive.Made) { // the bucket was set back
				e.Left = machine.Forgotten
			}
			if line.Revision <= known {
				return nil
			}
			e.rollout.Read(&e.Answer, line)
		}
		if query.Before = page.Next; page.Next == 0 {
			// The way back to what is known is gone. A hive that has the change shows by its declaration whether it still does.
			if e.At > known && e.hive.Made == 0 || e.seen < known {
				e.Left = cmp.Or(e.Left, machine.Forgotten)
			}
			return nil
		}
	}
}

// forth makes the change over a revision up to which nobody has changed the agents.
func (e *errand) forth(ctx context.Context) error {
	for try := range forthTries {
		if try > 0 || e.seen > e.At {
			if err := e.check(ctx); err != nil || e.Forth != 0 || e.Left != "" {
				return err
			}
		}
		done, err := e.change(ctx, "apply", e.rollout.ForthID(), wire.Apply{Agents: e.rollout.Plan.Agents, IfRevision: &e.At, Reply: wire.ReplyBrief})
		switch code := codeOf(err); {
		case err == nil && done.Changed:
			e.At, e.Forth = done.Revision, done.Revision
			return nil
		case err == nil: // it was not so when it was placed
			e.Left = machine.Touched
			return nil
		case code == wire.RequestIDReused: // another driver has made it, or called it off
			return e.check(ctx)
		case code != wire.RevisionMismatch:
			return e.refused(err)
		}
	}
	return nil
}

// callOff asks under the change's id that the hive stay as it is. Declare does only one of the two, and history tells which.
func (e *errand) callOff(ctx context.Context) error {
	_, err := e.change(ctx, "apply", e.rollout.ForthID(), wire.Apply{Agents: map[string]*wire.Agent{}, Reply: wire.ReplyBrief})
	if code := codeOf(err); err != nil && code != wire.RequestIDReused && code != wire.CorruptRecord {
		return err
	}
	return e.check(ctx)
}

func (e *errand) change(ctx context.Context, op, id string, body any) (done wire.Declaration, err error) {
	header := map[string]string{wire.HeaderRequestID: id, wire.HeaderRollout: e.name}
	err = e.ask(ctx, wire.Subject(wire.Declare, op, e.hive.Name), headed{body, header}, &done)
	return done, err
}

// headed is a body with the headers that go with it.
type headed struct {
	body   any
	header map[string]string
}

func (h headed) MarshalJSON() ([]byte, error) { return machine.Encode(h.body), nil }
func (h headed) Headers() map[string]string   { return h.header }
