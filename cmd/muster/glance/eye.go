package glance

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime/ask"
	"muster/runtime/spec"
	"muster/wire"
)

// Every is how often those look who keep a picture up to date.
const Every = 2 * time.Second

const (
	answerLimit = 2 * time.Second // then it is asked again, and perhaps another replica
	attempts    = 3
	lookLimit   = attempts*answerLimit + time.Second
)

// errNotPermitted says that this user may not ask for something.
var errNotPermitted = errors.New("this NATS user may not ask; an operator, a reader or function:all may, once muster perms of this release has been run")

// Eye looks over a connection of its own and remembers what it saw. One goroutine looks at a time.
type Eye struct {
	nc       *nats.Conn
	parts    []func(context.Context) (spec.Summary, error)
	sections []Section // one for each part
	blind    *Blind

	functions []string
	survey    func() *survey // waits for the survey of the current poll
	timeouts  atomic.Int64   // requests of the current poll that timed out, and were answered on a retry

	lost    atomic.Pointer[time.Time] // the connection, last
	waiting sync.Map                  // *question that is under way
}

// question is a subject that the server may refuse. It says so to the connection, and not to who asked.
type question struct {
	subject string
	end     context.CancelCauseFunc
}

var refusedSubject = regexp.MustCompile(`Publish to "([^"]+)"`)

// Open connects. One that stays does not mind that NATS is away, now or later.
func Open(dial func(...nats.Option) (*nats.Conn, error), name string, fns []spec.Function, stays bool) (*Eye, error) {
	e := &Eye{}
	var err error
	e.nc, err = dial(nats.Name(name), nats.RetryOnFailedConnect(stays), nats.MaxReconnects(-1), nats.ReconnectWait(Every/4),
		nats.IgnoreAuthErrorAbort(), nats.ReconnectBufSize(-1), nats.PingInterval(2*Every), nats.ErrorHandler(e.refused),
		nats.DisconnectErrHandler(func(*nats.Conn, error) { e.lost.Store(new(time.Now())) }))
	if err != nil {
		return nil, err
	}
	e.addSurveyed(serversTitle, streamReport, (*survey).servers)
	e.addSurveyed(replicasTitle, replicaList, (*survey).replicas)
	for _, fn := range fns {
		e.functions = append(e.functions, fn.Name)
		if g := fn.Glance; g != nil {
			e.add(g.Title, g.More, func(ctx context.Context) (spec.Summary, error) { return g.Look(ctx, e.asker(fn.Name)) })
		}
	}
	e.addSurveyed("dead triggers", deadList, (*survey).deadTriggers)
	e.addSurveyed(storageTitle, streamReport, (*survey).storage)
	return e, nil
}

func (e *Eye) add(title, more string, look func(context.Context) (spec.Summary, error)) {
	e.sections, e.parts = append(e.sections, Section{Title: title, More: more}), append(e.parts, look)
}

func (e *Eye) addSurveyed(title, more string, summarize func(*survey) (spec.Summary, error)) {
	e.add(title, more, func(context.Context) (spec.Summary, error) { return summarize(e.survey()) })
}

// Close ends the connection.
func (e *Eye) Close() { e.nc.Close() }

// Look looks at everything at once.
func (e *Eye) Look(ctx context.Context) Picture {
	ctx, cancel := context.WithTimeout(ctx, lookLimit)
	defer cancel()
	began := time.Now()
	sums, errs, answered := make([]spec.Summary, len(e.parts)), make([]error, len(e.parts)), make([]time.Time, len(e.parts))
	blind := e.away(ctx, began)
	if blind == nil {
		// The parts wait on a channel, not in a sync.Once, whose mutex would stop a fake clock.
		var all sync.WaitGroup
		var taken *survey
		done := make(chan struct{})
		e.survey = func() *survey { <-done; return taken }
		all.Go(func() {
			defer close(done)
			taken = e.takeSurvey(ctx)
		})
		for i, look := range e.parts {
			all.Go(func() {
				sums[i], errs[i] = look(ctx)
				answered[i] = time.Now()
			})
		}
		all.Wait()
		blind = e.away(context.WithoutCancel(ctx), began) // then nobody's silence means anything
	}
	if e.blind = blind; blind == nil {
		e.lost.Store(nil)
	}
	for i, s := range e.sections {
		if s.Title == replicasTitle && e.timeouts.Swap(0) > 0 {
			sums[i].Findings = append(sums[i].Findings, unresponsive)
		}
		switch {
		case blind != nil:
			e.sections[i] = s.unseen(*blind)
		case errs[i] != nil:
			e.sections[i] = s.unseen(Blind{began, errs[i].Error()})
		default:
			e.sections[i] = s.seen(sums[i], answered[i])
		}
	}
	return pictureOf(e.sections, blind, time.Now())
}

// away tells since when NATS is; nil while it answers.
func (e *Eye) away(ctx context.Context, now time.Time) *Blind {
	ctx, cancel := context.WithTimeout(ctx, answerLimit)
	defer cancel()
	if e.nc.IsConnected() && e.nc.FlushWithContext(ctx) == nil {
		return nil
	}
	b := &Blind{now, "NATS does not answer"}
	if errors.Is(e.nc.LastError(), nats.ErrAuthorization) {
		b.Why = "NATS does not let this user in"
	}
	if e.blind != nil {
		b.Since = e.blind.Since
	} else if lost := e.lost.Load(); lost != nil {
		b.Since = *lost
	}
	return b
}

// asker asks one function.
func (e *Eye) asker(function string) spec.AskOp {
	return func(ctx context.Context, op string, body, reply any, ids ...string) (err error) {
		subject := wire.Subject(function, op, ids...)
		timedOut := false
		for range attempts {
			began := time.Now()
			err = e.try(ctx, subject, func(ctx context.Context) error { return ask.Send(ctx, e.nc, subject, nil, body, reply) })
			answer, answered := errors.AsType[*wire.Error](err)
			switch {
			case err == nil && timedOut:
				e.timeouts.Add(1)
				return nil
			case errors.Is(err, wire.ErrSilent):
				timedOut = timedOut || time.Since(began) >= answerLimit
				err = fmt.Errorf("no replica answers %s.%s", function, op)
			case !answered || answer.Code != wire.DeadlineExceeded && answer.Code != wire.Busy:
				return err
			}
		}
		return err
	}
}

// try has a subject asked, until time is up or the server refuses it.
func (e *Eye) try(ctx context.Context, subject string, send func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, answerLimit)
	defer cancel()
	ctx, end := context.WithCancelCause(ctx)
	q := &question{subject, end}
	e.waiting.Store(q, nil)
	defer e.waiting.Delete(q)
	err := send(ctx)
	if errors.Is(context.Cause(ctx), errNotPermitted) {
		return errNotPermitted
	}
	return err
}

func (e *Eye) refused(_ *nats.Conn, _ *nats.Subscription, err error) {
	if !errors.Is(err, nats.ErrPermissionViolation) {
		return
	}
	subject := refusedSubject.FindStringSubmatch(err.Error()) // else it is the inbox, and no answer can come
	for key := range e.waiting.Range {
		if q := key.(*question); subject == nil || q.subject == subject[1] {
			q.end(errNotPermitted)
		}
	}
}
