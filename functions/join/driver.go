package join

import (
	"context"
	"errors"
	"sync"
	"time"

	"muster/functions/join/machine"
	"muster/functions/join/quorum"
	"muster/runtime/backoff"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file is the driver, which advances a rack through its setup by exchanging requests with its
// sleds.
//
// A work queue delivers each revision of a rack's record to one replica, which calls step until the
// record changes or no work remains. Package machine decides which requests to send and how the
// replies change the record.

// sledTimeout limits the wait for a sled's reply.
const sledTimeout = 1500 * time.Millisecond

// If the record that step reads is missing or older than the delivered revision, step is repeated
// with exponential backoff. After readLagLimit, step uses the record that it reads.
const (
	readLagInitial = 20 * time.Millisecond
	readLagMax     = 5 * time.Second
	readLagLimit   = 10 * time.Second
)

// step runs one round for a rack: it sends the requests that the record's state requires, and
// applies the replies to the record in one update. a.N is the number of earlier rounds for revision
// a.Revision, and a.Age is the time since its delivery. The result says when to call step again;
// the zero value removes the revision from the work queue.
func (f *function) step(ctx context.Context, rack string, a spec.Attempt) spec.Progress {
	retryLater := func(err error) spec.Progress {
		// Log only a failure in the first round. a.N is also reset to 0 whenever a sled's periodic
		// announcement wakes the rack, so also require that a.Age is below the first retry delay.
		if a.N == 0 && a.Age < machine.Retry(0) && ctx.Err() == nil {
			f.log.Warn("cannot advance the rack; will retry", "rack", rack, "cause", err)
		}
		return spec.Progress{Wait: machine.Retry(a.N)}
	}
	base, err := f.racks.View(ctx, rack)
	if err != nil {
		return retryLater(err)
	}
	// A JetStream follower can deliver a revision before the leader has stored it.
	if base.Revision < a.Revision && a.Age < readLagLimit {
		return spec.Progress{Wait: backoff.After(a.N, readLagInitial, readLagMax)}
	}
	requests := machine.Plan(base.Doc, a.Age)
	// Label the hives that run on the sleds with their rack's name. Do so only when there is no
	// request to send, so that labeling never delays the rack's setup.
	if len(requests) == 0 && base.Revision <= a.Revision {
		if err := f.syncLabels(ctx, rack, base.Doc); err != nil {
			return retryLater(err)
		}
	}
	// Finish if there is nothing to send or the record has a newer revision. The work queue
	// delivers that revision separately, with its own a.Age.
	if len(requests) == 0 || base.Revision > a.Revision {
		return spec.Progress{}
	}
	// A sled that the record does not list can show that a new epoch would lose a secret.
	if s := base.Doc.State; (s == machine.Requested || s == machine.Starting) && len(f.announcedAhead(base.Doc)) > 0 {
		return spec.Progress{Wait: machine.Retry(a.N)}
	}
	// Back off before choosing another coordinator if the last one rejected the role.
	if wait := base.Doc.Pause() - a.Age; wait > 0 {
		return spec.Progress{Wait: wait}
	}
	sentAt := f.Now()
	roundCtx := ctx
	if limit := base.Doc.RoundTimeout(requests, a.Age); limit > 0 { // a timeout for this round; 0 for the default
		var cancel context.CancelFunc
		roundCtx, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}
	replies, err := f.sendRound(roundCtx, rack, requests)
	if err != nil {
		retryLater(err) // only log, and continue so that the record shows the error too
	}
	// Note in the replies which sleds other racks also claim, so that no two racks take the same
	// sled.
	if err := f.markOtherRacks(ctx, rack, base.Doc, base.Revision, replies); err != nil {
		return retryLater(err)
	}
	var ids []string // sled IDs, assigned if this round finishes the commit
	if base.Doc.State == machine.Committing {
		for range base.Doc.Peers {
			ids = append(ids, f.NewID())
		}
	}
	now := f.Now()
	// age is a.Age plus the duration of this round. A round waits at most sledTimeout for the
	// sleds, so any further time was a stall of this process and must not count towards a sled's
	// timeout.
	age := a.Age + min(now.Sub(sentAt), sledTimeout)
	r, err := f.racks.Update(ctx, rack, store.Origin{Trace: a.Trace}, func(doc *machine.Record, revision uint64) (bool, error) {
		if !doc.Exists() {
			return false, nil
		}
		age := age
		if revision != base.Revision { // the record changed during this round
			age = 0
		}
		return doc.Update(revision, func() (bool, error) { return machine.ApplyReplies(base.Doc, doc, replies, now, ids, age), nil })
	})
	switch {
	case err != nil:
		return retryLater(err)
	case r.Changed:
		f.logChange(rack, base.Doc, r.Doc)
		// If an operator has asked to complete the join, also hand the rack to watchCompletions. It
		// calls step if the work queue delivers the new revision to an older replica, which would
		// ignore it.
		f.ensureCompletion(rack, r.Doc)
		return spec.Progress{Changed: true, Did: string(base.Doc.State)}
	}
	return spec.Progress{Wait: r.Doc.CapWait(machine.PollDelay(r.Doc, replies, a.N, age), now)}
}

// sendRound is like sendAll, but first loads the network configs, which requests from package
// machine name only by generation. requests must not be empty. If a config cannot be loaded, sendRound
// sends nothing and returns the error, which it also sets in every reply.
func (f *function) sendRound(ctx context.Context, rack string, requests []machine.SledRequest) ([]machine.SledReply, error) {
	network, err := f.loadConfigs(ctx, rack, requests[0].Body)
	if err != nil {
		replies := make([]machine.SledReply, len(requests))
		for i, a := range requests {
			replies[i] = machine.SledReply{From: a.To, Op: a.Op, Err: wire.AsError(err)}
		}
		return replies, err
	}
	for i, a := range requests {
		if a.Op == wire.SledNetwork {
			requests[i].Body = network
		}
	}
	return f.sendAll(ctx, requests), nil
}

// sendAll sends the requests concurrently and returns one SledReply for each, even if the sled did
// not reply.
func (f *function) sendAll(ctx context.Context, requests []machine.SledRequest) []machine.SledReply {
	ctx, cancel := context.WithTimeout(ctx, sledTimeout)
	defer cancel()
	replies := make([]machine.SledReply, len(requests))
	var wg sync.WaitGroup
	for i, a := range requests {
		wg.Go(func() {
			select {
			case f.requestSlots <- struct{}{}:
				defer func() { <-f.requestSlots }()
				replies[i] = f.sendOne(ctx, a)
			case <-ctx.Done():
				replies[i] = machine.Silent(a)
			}
		})
	}
	wg.Wait()
	return replies
}

// loadConfigs returns the body of a network request with its configs read from storage. Other
// bodies are returned unchanged.
func (f *function) loadConfigs(ctx context.Context, rack string, body any) (_ any, err error) {
	switch n := body.(type) {
	case wire.SledNetworkConfig:
		n.Config, err = f.readConfig(ctx, rack, n.Generation)
		return n, err
	case machine.OnTrial:
		if n.Config, err = f.readConfig(ctx, rack, n.Generation); err == nil {
			n.Back.Config, err = f.readConfig(ctx, rack, n.Back.Generation)
		}
		return n, err
	}
	return body, nil
}

// sendOne sends one request and validates the reply, so that a malformed reply never counts as an
// ack.
func (f *function) sendOne(ctx context.Context, a machine.SledRequest) machine.SledReply {
	out := machine.SledReply{From: a.To, Op: a.Op}
	// A config on trial rolls back at a deadline in the sled's own clock, so read that clock first.
	if t, ok := a.Body.(machine.OnTrial); ok {
		// The SledAsker body makes the sled include its clock in the identity.
		clockReply := f.sendOne(ctx, machine.SledRequest{To: a.To, Op: wire.SledIdentity, Body: wire.SledAsker{}})
		if out.Err, out.Silent = clockReply.Err, clockReply.Silent; out.Err == nil {
			a.Body, out.Err = t.For(clockReply.Identity, f.Now())
		}
		if out.Err != nil {
			return out
		}
	}
	var committed quorum.Committed
	var done wire.SledNetworkDone
	var reply any
	switch a.Op {
	case wire.SledIdentity:
		out.Identity = &wire.Identity{}
		reply = out.Identity
	case wire.SledRackState:
		out.State = &quorum.RackState{}
		out.Identity, reply = &out.State.Identity, out.State
	case wire.SledCoordinatorStatus:
		out.Status = &quorum.CoordinatorStatus{}
		reply = out.Status
	case wire.SledCommit:
		reply = &committed
	case wire.SledNetwork:
		reply = &done
	}
	err := f.Ask(ctx, a.To, a.Op, a.Body, reply)
	// The coordinator stops sending shares unless the driver keeps polling its status. To resume,
	// it needs proof that a poll is recent and was not delayed in transit: it sets Answered to a
	// timestamp, which the next poll must echo.
	if query, ok := a.Body.(wire.SledEpoch); ok && err == nil && out.Status.Answered != 0 {
		query.Answered = out.Status.Answered
		*out.Status = quorum.CoordinatorStatus{}
		err = f.Ask(ctx, a.To, a.Op, query, reply)
	}
	n, _ := a.Body.(wire.SledNetworkConfig)
	switch {
	case errors.Is(err, spec.ErrSilent):
		return machine.Silent(a)
	case err != nil:
		out.Err = wire.AsError(err)
	case out.Identity != nil && out.Identity.Baseboard != a.To:
		out.Err = wire.Errorf(wire.Internal, "the sled replied with an identity that is not its own")
	case a.Op == wire.SledCommit && committed.Status != quorum.StatusCommitted,
		a.Op == wire.SledNetwork && done.Generation != n.Generation:
		out.Err = wire.Errorf(wire.Internal, "the sled's reply is not a valid ack")
	}
	if out.Err != nil {
		out.Identity, out.Status, out.State = nil, nil, nil
	}
	return out
}

// sledOps declares the sled ops that the driver calls; its NATS permissions derive from this list.
// The prepare and share ops are absent because sleds call those on each other.
func sledOps() []spec.Ask {
	var requests []spec.Ask
	for _, op := range []string{
		wire.SledIdentity, wire.SledReconfigure, wire.SledCoordinatorStatus, wire.SledCommit, wire.SledStart, wire.SledNetwork,
		wire.SledReset,
	} {
		requests = append(requests, spec.Ask{Function: wire.Sled, Subject: wire.SledSubjects(op)})
	}
	return requests
}
