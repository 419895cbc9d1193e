package rollout

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/functions/rollout/machine"
	"muster/internal/fleet"
	"muster/internal/parallel"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file executes the requests of one reconcile pass. Each [machine.Request] concerns one hive,
// and becomes calls to the declare function. Each write carries a request ID that is the same on
// every attempt, so any replica can safely repeat the write.

const (
	maxConcurrentRequests = 128
	requestStartWindow    = 500 * time.Millisecond // a request not started within this time is dropped; the next pass decides again
	requestTimeout        = 3 * time.Second        // for all requests of a pass together
	maxWriteAttempts      = 16                     // per request; a write conflicts even if only another agent of the hive was changed
)

// declareSubjects lists the subjects of the declare function to which the rollout function sends
// requests. The rollout function's NATS permissions are derived from the list.
func declareSubjects() []spec.Ask {
	asks := []spec.Ask{{Function: wire.Declare, Subject: wire.Subject(wire.Declare, "list")}}
	for _, op := range []string{"apply", "history", "undo"} {
		asks = append(asks, spec.Ask{Function: wire.Declare, Subject: wire.Subject(wire.Declare, op, "*")})
	}
	return asks
}

// executeRequests concurrently executes requests for the named rollout. It returns the results of
// those that completed, even if it also returns an error.
func (f *function) executeRequests(ctx context.Context, name string, pass *machine.Pass, requests []machine.Request) ([]machine.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	results, start := make([]machine.Result, len(requests)), time.Now()
	err := parallel.ForEach(len(requests), maxConcurrentRequests, func(i int) (err error) {
		if time.Since(start) > requestStartWindow {
			return nil
		}
		r := requests[i]
		e := execution{
			request: f.Ask, declarations: f.Wanted, rolloutName: name, rollout: &pass.Record,
			hive: pass.Hives[r.Hive], observedRevision: pass.Sights[r.Hive].Revision,
		}
		e.Order, e.At = r, e.hive.At
		switch r.Verb {
		case machine.Check:
			err = e.readHistory(ctx)
		case machine.Write:
			err = e.applyChange(ctx)
		case machine.Abandon:
			err = e.cancelChange(ctx)
		case machine.Undo:
			err = e.rollBack(ctx)
		}
		if err == nil {
			results[i] = e.Result
		}
		return err
	})
	// Verb 0: the request failed or was not started
	return slices.DeleteFunc(results, func(r machine.Result) bool { return r.Verb == 0 }), err
}

// execution is the state of one request while it is executed. Its methods fill in the embedded Result.
type execution struct {
	machine.Result
	request          Ask       // sends a request to the declare function
	declarations     store.Log // the KV bucket of declarations
	rolloutName      string
	rollout          *machine.Record
	hive             machine.Hive // stored progress
	observedRevision uint64       // revision of the declaration as last observed
}

// permanentErrors maps the errors of the declare function that a retry cannot fix to the reason for
// skipping the hive.
var permanentErrors = map[wire.Code]machine.Reason{
	wire.AgentDestroyed: machine.Destroyed, wire.CorruptRecord: machine.Unreadable, wire.HiveNotDeclared: machine.Removed,
	wire.RevisionNotFound: machine.Forgotten, wire.TooLarge: machine.Full, wire.AgentNotDeclared: machine.Undeclared,
}

// skipIfPermanent records a permanent error in the Result and returns nil. It returns any other
// error unchanged.
func (e *execution) skipIfPermanent(err error) error {
	if reason, permanent := permanentErrors[codeOf(err)]; permanent {
		e.Left, e.Refused = reason, true
		return nil
	}
	return err
}

// codeOf returns the error code of err, or "" if err is nil.
func codeOf(err error) wire.Code {
	if err == nil {
		return ""
	}
	return wire.AsError(err).Code
}

// historyPage tolerates unreadable agents, which the history shows as they were stored.
func (e *execution) historyPage(ctx context.Context, query wire.HistoryQuery) (page wire.History, err error) {
	var reply wire.Raw
	subject := wire.Subject(wire.Declare, "history", e.hive.Name)
	if err = e.request(ctx, subject, query, &page); codeOf(err) == wire.Internal && e.request(ctx, subject, query, &reply) == nil {
		page = wire.History{}
		err = json.Unmarshal(reply, &page, jsontext.AllowDuplicateNames(true), json.WithUnmarshalers(json.UnmarshalFunc(func(raw []byte, a *wire.Agent) error {
			decoded := fleet.DecodeAgent("", raw)
			*a = wire.Agent{State: decoded.State, Config: decoded.Config()}
			return nil
		})))
	}
	return page, err
}

// readHistory reads the hive's history, newest first, back to revision e.At, and adds its findings
// to the Result. Usually only one revision is new, so the first page is small. If the history has a
// gap, the hive is skipped as Forgotten.
func (e *execution) readHistory(ctx context.Context) error {
	alreadyRead := e.At
	e.At = max(alreadyRead, e.observedRevision) // the history may omit revisions that changed no agent
	for query := (wire.HistoryQuery{Limit: 2}); ; query.Limit = min(4*query.Limit, wire.HistoryMax) {
		page, err := e.historyPage(ctx, query)
		if err != nil {
			if codeOf(err) == wire.HiveNotDeclared {
				e.Left, err = machine.Removed, nil
			}
			return err
		}
		for i, line := range page.Changes {
			// If the newest revision is older than one seen before, the bucket was restored from a
			// backup. The history then no longer shows what happened to the hive, so skip it.
			if query.Before == 0 && i == 0 && max(line.Revision, e.observedRevision) < max(alreadyRead, e.hive.Made) {
				e.Left = machine.Forgotten
			}
			if line.Revision <= alreadyRead {
				return nil
			}
			e.rollout.Read(&e.Result, line) // records the rollout's own write, or another writer's change to its agents
		}
		if query.Before = page.Next; page.Next == 0 {
			// The history ends before reaching alreadyRead, so another writer's change may have
			// been missed. That does not matter for a hive that the rollout has already changed,
			// because its declaration shows whether it still has the change.
			if e.At > alreadyRead && e.hive.Made == 0 || e.observedRevision < alreadyRead {
				e.Left = cmp.Or(e.Left, machine.Forgotten)
			}
			return nil
		}
	}
}

// applyChange writes the rollout's change. The write succeeds only if the declaration is still at
// e.At, up to which the history shows that no other writer changed the same agents. After a
// conflict, applyChange reads the newer history and tries again.
func (e *execution) applyChange(ctx context.Context) error {
	for attempt := range maxWriteAttempts {
		if attempt > 0 || e.observedRevision > e.At {
			// Stop if the history shows that the change is already written, or that the hive must
			// be skipped.
			if err := e.readHistory(ctx); err != nil || e.Forth != 0 || e.Left != "" {
				return err
			}
		}
		reply, err := e.write(ctx, "apply", e.rollout.ChangeID(), wire.Apply{Agents: e.rollout.Plan.Agents, IfRevision: &e.At, Reply: wire.ReplyBrief})
		switch code := codeOf(err); {
		case err == nil && reply.Changed:
			e.At, e.Forth = reply.Revision, reply.Revision
			return nil
		case err == nil: // another writer made the same change after the hive was selected
			e.Left = machine.Touched // skip the hive as changed by another writer
			return nil
		case code == wire.RequestIDReused: // another replica has written or cancelled the change
			return e.readHistory(ctx)
		// An older replica rejects a patch, and may get most requests. The next one may reach a newer replica.
		case code == wire.InvalidRequest && attempt < maxWriteAttempts-1:
		case code != wire.RevisionMismatch:
			return e.skipIfPermanent(err)
		}
	}
	return nil // the hive stays selected, so the next pass tries again
}

// cancelChange ensures that a change that may be in flight is not written later. It sends an empty
// change with the same request ID. The declare function executes only the first of the two, and the
// history shows which that was.
func (e *execution) cancelChange(ctx context.Context) error {
	_, err := e.write(ctx, "apply", e.rollout.ChangeID(), wire.Apply{Agents: map[string]*wire.Agent{}, Reply: wire.ReplyBrief})
	if code := codeOf(err); err != nil && code != wire.RequestIDReused && code != wire.CorruptRecord {
		return err
	}
	return e.readHistory(ctx)
}

// write sends a write op for the hive to the declare function, attributed to the rollout.
func (e *execution) write(ctx context.Context, op, requestID string, body any) (reply wire.Declaration, err error) {
	header := map[string]string{wire.HeaderRequestID: requestID, wire.HeaderRollout: e.rolloutName}
	err = e.request(ctx, wire.Subject(wire.Declare, op, e.hive.Name), bodyWithHeaders{body, header}, &reply)
	return reply, err
}

// bodyWithHeaders is a request body with the NATS headers to send along; see [Ask].
type bodyWithHeaders struct {
	body   any
	header map[string]string
}

func (h bodyWithHeaders) MarshalJSON() ([]byte, error) { return machine.Encode(h.body), nil }
func (h bodyWithHeaders) Headers() map[string]string   { return h.header }
