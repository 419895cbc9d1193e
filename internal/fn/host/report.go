package host

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nuid"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/reserve"
	"muster/runtime"
	"muster/runtime/spec"
	"muster/wire"
)

// unreadyInterval is the time between the reports of a replica that is not ready.
const unreadyInterval = 250 * time.Millisecond

// askRegistry sends a request to the registry. Every error is a [*wire.Error].
func (h *host) askRegistry(ctx context.Context, subject string, body, reply any) error {
	began := time.Now()
	err := h.bus.Ask(ctx, subject, body, reply)
	if _, isReply := errors.AsType[*wire.Error](err); err == nil || isReply {
		return err
	} else if h.bus.Account().Link().DeniedPublish(subject, began) {
		return wire.Errorf(wire.Unavailable, "this NATS user may not publish to %s; %s", subject, h.userAdvice())
	}
	return wire.Errorf(wire.Unavailable, "the registry does not reply; start muster up, muster server or muster serve of this release").Because(err)
}

// userAdvice says how to get the NATS user that the function needs.
func (h *host) userAdvice() string {
	if h.isHosted {
		return "the function lacks a grant; see muster function status " + h.def.Name
	}
	advice := "the function needs its own user: muster user add"
	if !h.bucket.Made().IsZero() { // only its own user can see its bucket
		advice = "the function's user lacks a grant: muster user grant"
	}
	return strings.TrimSpace(advice + " function:" + h.def.Name + " " + h.def.Grants().Flags())
}

// requestStorage has the registry create the function's streams before the replica polls them, so
// that a first start logs no warnings. It returns an error only if the function does not fit. After any
// other failure, the replica's reports repeat the request.
func requestStorage(ctx context.Context, bus *runtime.Bus, function string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()

	isKnown, err := createSmall(ctx, bus, function)
	if reserve.IsRefusal(err) {
		return errors.New(wire.AsError(err).Message)
	}
	if !isKnown {
		_ = bus.Ask(ctx, custom.ReportSubject(function), custom.Report{Replica: "starting", New: true, Stopped: true}, nil)
	}
	return nil
}

// reporter runs a replica's readiness checks, and reports the results to the registry.
type reporter struct {
	*host
	function spec.Function
	id       string
	lastErr  atomic.Pointer[wire.Error] // of the latest report; nil after a success
	latest   atomic.Pointer[custom.Report]
}

func newReporter(h *host, f spec.Function) *reporter {
	r := &reporter{host: h, function: f, id: custom.ReplicaID(nuid.Next())}
	if h.isHosted {
		r.id = custom.HostedReplica
	}
	return r
}

// checks runs the readiness checks. The registry matters only until the function's bucket exists.
func (r *reporter) checks(ctx context.Context) []spec.Check {
	checks := r.bus.Checks(ctx, []spec.Function{r.function})
	for i, c := range checks {
		if c.Name == "permissions" && !c.OK {
			checks[i].Detail = r.userAdvice() + "; " + c.Detail
		}
	}
	registry := spec.Check{Name: wire.Registry, OK: true}
	if e := r.lastErr.Load(); e != nil {
		registry.OK, registry.Detail = !r.bucket.Made().IsZero(), e.Message
	}
	// List the registry before the streams, whose absence it may explain.
	checks = slices.Insert(checks, min(2, len(checks)), registry)
	for _, reaction := range r.reactions {
		checks = append(checks, reaction.check())
	}
	return slices.Concat(checks, r.sources.checks(), []spec.Check{r.readable.check(), r.timers.check()})
}

// run reports until ctx ends. It calls onReady after the first report of a ready replica.
func (r *reporter) run(ctx context.Context, onReady func()) {
	var logged string
	for unreadySince := time.Now(); ; {
		var failing []string
		for _, c := range r.checks(ctx) {
			if !c.OK {
				failing = append(failing, c.Name+": "+c.Detail)
			}
		}
		r.send(ctx, custom.Report{Problems: slices.Concat(failing, r.problems.list(time.Now()), r.sources.losses()), Unready: failing != nil})
		pause := custom.ReportInterval
		switch unready := time.Since(unreadySince); {
		case ctx.Err() != nil:
		case failing == nil:
			unreadySince, logged = time.Now(), ""
			pause = r.readyPause()
			onReady()
		case unready < 2*custom.ReportInterval:
			pause = unreadyInterval
		}
		if failing != nil && failing[0] != logged && time.Since(unreadySince) > 2*time.Second && ctx.Err() == nil {
			logged = failing[0]
			r.log.Warn("not ready", "cause", logged)
		}
		if !ctxtime.Sleep(ctx, pause) {
			return
		}
	}
}

func (r *reporter) send(ctx context.Context, report custom.Report) {
	ctx, cancel := context.WithTimeout(ctx, custom.ReportInterval)
	defer cancel()
	report.Replica, report.Version = r.id, r.function.Version
	var createErr error
	isNew := !r.isHosted && r.bucket.Made().IsZero()
	if isNew {
		var isKnown bool
		isKnown, createErr = createSmall(ctx, r.bus, r.def.Name)
		report.New = !isKnown
	}
	report.Problems = report.Problems[:min(len(report.Problems), custom.MaxProblems)]
	for i, text := range report.Problems {
		report.Problems[i] = strings.ToValidUTF8(text[:min(len(text), custom.MaxText)], "")
	}
	r.latest.Store(&report)

	var reply custom.FunctionLevel
	reportErr := r.askRegistry(ctx, custom.ReportSubject(r.def.Name), report, &reply)
	if reportErr == nil {
		r.noteLevel(reply.Level)
	}

	var failure *wire.Error
	if err := cmp.Or(createErr, reportErr); err != nil {
		failure = wire.AsError(err)
	} else if isNew {
		r.bus.Account().Poll() // find the new streams without waiting for the next poll
	}
	r.lastErr.Store(failure)
}
