package sled

import (
	"context"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"

	"muster/functions/join/quorum"
	"muster/runtime"
	"muster/wire"
)

// This file holds the handlers of a sled's ops. Most handlers read the request's headers and apply
// a transition to the sled's persistent state with updateForRequest, which changes nothing if the
// caller has stopped waiting.

// Function describes the service of the sled with baseboard b, for generating permissions and API
// documents. The handlers in the result have no state and must not be called; to serve requests,
// use [Sled.Function].
func Function(b wire.Baseboard) runtime.Function {
	s := &Sled{Config: Config{Baseboard: b}}
	return s.Function()
}

// Function returns the definition of the sled's NATS micro service: its ops, the KV key that it
// writes and the requests that it sends. The ops are request-reply only and cannot be queued in a
// stream, because only the control plane and other sleds call them.
func (s *Sled) Function() runtime.Function {
	epochCodes := []wire.Code{wire.WrongRack, wire.StaleEpoch, wire.EpochConflict, wire.NotMember, wire.LastCommittedEpochMismatch}
	return runtime.Function{
		Name: wire.Sled, Instance: []string{s.Baseboard.PartNumber, s.Baseboard.SerialNumber}, Version: Version,
		Description: "a sled: takes part in the rack's trust quorum, starts its agent and applies the rack's network config",
		Keys:        []runtime.Key{{Bucket: wire.BucketSleds, Key: wire.SledKey(s.Baseboard), Writes: true}},
		Asks:        peerRequests(),
		Ops: []runtime.Op{
			runtime.NewOp[struct{}, wire.Identity](runtime.Op{
				Name: wire.SledIdentity, Description: "returns this sled's identity and state",
			}, s.identity),
			runtime.NewOp[quorum.Reconfigure, struct{}](runtime.Op{
				Name: wire.SledReconfigure, Codes: epochCodes, Description: "makes this sled the coordinator of an epoch",
			}, s.reconfigure),
			runtime.NewOp[struct{}, quorum.CoordinatorStatus](runtime.Op{
				Name: wire.SledCoordinatorStatus, Codes: []wire.Code{wire.NotCoordinator},
				Description: "returns the progress of the epoch that this sled coordinates",
			}, s.coordinatorStatus),
			runtime.NewOp[quorum.Prepare, struct{}](runtime.Op{
				Name: wire.SledPrepare, Codes: append([]wire.Code{wire.ShareMismatch}, epochCodes...),
				Description: "stores this sled's share of an epoch",
			}, s.prepare),
			runtime.NewOp[quorum.Commit, quorum.Committed](runtime.Op{
				Name: wire.SledCommit, Codes: []wire.Code{wire.WrongRack, wire.StaleEpoch, wire.NotPrepared},
				Description: "commits an epoch after every member has prepared it",
			}, s.commit),
			runtime.NewOp[quorum.ShareRequest, quorum.SealedShare](runtime.Op{
				Name: wire.SledShare, Codes: []wire.Code{wire.WrongRack, wire.NotPrepared, wire.NotMember},
				Description: "returns this sled's share of a committed epoch, encrypted to the requesting member",
			}, s.share),
			runtime.NewOp[wire.StartSled, struct{}](runtime.Op{
				Name: wire.SledStart, Codes: []wire.Code{wire.WrongRack, wire.NotPrepared, wire.AlreadyStarted},
				Description: "starts this sled's agent",
			}, s.start),
			runtime.NewOp[wire.SledNetworkConfig, wire.SledNetworkDone](runtime.Op{
				Name: wire.SledNetwork, Codes: []wire.Code{wire.WrongRack, wire.NotPrepared, wire.StaleGeneration, wire.GenerationConflict},
				Description: "applies a network config on this sled",
			}, s.configure),
			runtime.NewOp[wire.SledForget, struct{}](runtime.Op{
				Name: wire.SledReset, Codes: []wire.Code{wire.WrongRack, wire.StaleEpoch}, Description: "erases this sled's rack membership",
			}, s.reset),
			runtime.NewOp[struct{}, quorum.RackState](runtime.Op{
				Name: wire.SledRackState, Added: true, Description: "returns what this sled stores of its rack, except its shares",
			}, s.rackState),
		},
	}
}

// emptyReply is the reply of an op that returns no data.
type emptyReply = struct{}

// identity returns the sled's identity. If the caller names itself in a header, the reply includes
// this process's monotonic clock, which the control plane uses to send deadlines. The control plane
// names itself wire.Join. To detect a duplicate, a second process that runs as the same sled, each
// sled process also sends this request to its own subject, named by its random processID. Any name
// other than those two therefore comes from a duplicate.
func (s *Sled) identity(_ context.Context, r *runtime.Request[struct{}]) (any, error) {
	id := s.currentIdentity()
	if caller := nats.Header(r.Header).Get(wire.HeaderAsker); caller != "" {
		id.Clock = new(s.clock())
		if caller != wire.Join && caller != s.processID {
			wake(s.duplicateSeen)
		}
	}
	return id, nil
}

// currentIdentity returns the identity from the persistent state, plus the fields that are not
// stored: the sled's slot in the rack, the name of the hive in this process, if any, whether a
// duplicate was detected, and the error of a failing hook.
func (s *Sled) currentIdentity() wire.Identity {
	id := s.state.Load().identity()
	id.Slot, id.Hive, id.Twin = s.Slot, s.Hive, s.hasDuplicate.Load()
	id.FailingHook, id.HookError = s.hooks.failure()
	return id
}

func (s *Sled) rackState(context.Context, *runtime.Request[struct{}]) (any, error) {
	return s.state.Load().rackState(), nil
}

// reconfigure makes this sled the coordinator of an epoch and replies once the request is saved.
// For a rack's first epoch, it also generates and saves the shares before it replies. A later epoch
// needs the previous secret first, which the coordinator goroutine recovers in the background. A
// repeated request makes the coordinator recheck that the members still hold their shares.
func (s *Sled) reconfigure(ctx context.Context, r *runtime.Request[quorum.Reconfigure]) (any, error) {
	repeated := false
	err := s.updateForRequest(ctx, func(cur *state) (*state, error) {
		next, err := cur.reconfigure(r.Body)
		repeated = next == cur
		if err != nil || r.Body.LastCommittedEpoch != nil {
			return next, err
		}
		return next.deal(s.random, nil) // nil: there are no earlier secrets
	})
	if err != nil {
		return nil, err
	}
	if repeated {
		wake(s.recheckMembers)
	}
	return emptyReply{}, nil
}

// coordinatorStatus reports the coordinator's progress. The request also acts as a keepalive: the
// coordinator distributes shares only while the control plane polls for the matching rack and
// epoch.
//
// A delayed poll must not act as a keepalive. A poll is therefore dated by the timestamp that it
// echoes from an earlier reply (status.Answered), because it cannot have been sent before that
// time. If no poll is recent enough, the reply carries a new timestamp for the next poll to echo.
// Older control plane releases send no headers; their polls count as recent and match any rack and
// epoch.
func (s *Sled) coordinatorStatus(_ context.Context, r *runtime.Request[struct{}]) (any, error) {
	epoch, err := epochHeader(r.Header)
	if err != nil {
		return nil, err
	}
	echoedMillis, err := uintHeader(r.Header, wire.HeaderAnswered)
	if err != nil {
		return nil, err
	}
	cur, rack := s.state.Load(), nats.Header(r.Header).Get(wire.HeaderRackID)
	if err := cur.checkCoordinating(rack, epoch); err != nil {
		return nil, err
	}
	polledAt := time.UnixMilli(int64(echoedMillis)) //nolint:gosec // an overflow yields a time that is not recent
	if rack == "" {
		polledAt = time.Now()
	}
	// polled is true if this poll or an earlier one is recent enough to count.
	polled := s.recordPoll(cur.coordination.request, polledAt)
	p := s.progress.Load()
	if p == nil || p.coordination != cur.coordination {
		p = &progress{}
	}
	status, err := cur.status(p)
	if err != nil {
		return nil, err
	}
	if !polled && cur.coordination.active() { // active: shares remain to be generated or distributed
		status.Answered = time.Now().UnixMilli()
	}
	return status, nil
}

// epochHeader returns the value of the epoch header, or 0 if it is absent.
func epochHeader(header nats.Header) (uint64, error) {
	return uintHeader(header, wire.HeaderEpoch)
}

// uintHeader parses a header as an unsigned integer. It returns 0 if the header is absent.
func uintHeader(header nats.Header, name string) (uint64, error) {
	v := header.Get(name)
	if v == "" {
		return 0, nil
	}
	n, err := strconv.ParseUint(v, 10, 64)
	if err != nil {
		return 0, wire.Invalid(name, "%s must be a number", name)
	}
	return n, nil
}

func (s *Sled) prepare(ctx context.Context, r *runtime.Request[quorum.Prepare]) (any, error) {
	r.Body.Commitments = nats.Header(r.Header).Get(wire.HeaderCommitments)
	return emptyReply{}, s.applyPrepare(ctx, r.Body)
}

// applyPrepare stores this sled's share. A coordinator also calls it directly for its own share.
func (s *Sled) applyPrepare(ctx context.Context, r quorum.Prepare) error {
	return s.updateForRequest(ctx, func(cur *state) (*state, error) { return cur.prepare(r) })
}

func (s *Sled) commit(ctx context.Context, r *runtime.Request[quorum.Commit]) (any, error) {
	last, err := uintHeader(r.Header, wire.HeaderLastCommitted)
	if err != nil {
		return nil, err
	}
	err = s.updateForRequest(ctx, func(cur *state) (*state, error) {
		if nats.Header(r.Header).Get(wire.HeaderLastCommitted) != "" {
			return cur.recommit(r.Body, last)
		}
		return cur.commit(r.Body)
	})
	return quorum.Committed{Status: quorum.StatusCommitted}, err
}

// catchUp handles a commit that this sled missed. If this sled has only prepared the requested
// epoch, and the sled that requests the share has committed that epoch, this sled commits it too.
// The requester normally states its committed epoch in a header. If the header is absent or names
// another epoch, catchUp fetches the requester's identity to find out.
func (s *Sled) catchUp(ctx context.Context, r *runtime.Request[quorum.ShareRequest]) error {
	requesterEpoch, err := epochHeader(r.Header)
	body := r.Body
	if err != nil || !s.state.Load().mayHaveMissedCommit(body) || requesterEpoch != body.Epoch && fetchCommittedEpoch(ctx, s.request, body.Requester, body.RackID) != body.Epoch {
		return err
	}
	return s.updateForRequest(ctx, func(cur *state) (*state, error) {
		if !cur.mayHaveMissedCommit(body) {
			return cur, nil
		}
		return cur.withCommitted(body.Epoch), nil
	})
}

// share returns this sled's share of an epoch, encrypted to the requesting member.
func (s *Sled) share(ctx context.Context, r *runtime.Request[quorum.ShareRequest]) (any, error) {
	if err := s.catchUp(ctx, r); err != nil {
		return nil, err
	}
	cur := s.state.Load()
	share, recipientKey, err := cur.share(r.Body)
	if err != nil {
		return nil, err
	}
	sealed, err := cur.key.Seal(s.random, share, recipientKey)
	return quorum.SealedShare{Share: sealed}, err
}

// start saves the request to start the sled's agent, and runs the on-start hook unless that hook
// has already succeeded.
func (s *Sled) start(ctx context.Context, r *runtime.Request[wire.StartSled]) (any, error) {
	epoch, err := epochHeader(r.Header)
	if err != nil {
		return nil, err
	}
	// Finish a pending on-leave hook (see reset) first. If it ran later, it would undo the start.
	if err := s.runOnLeave(ctx); err != nil {
		return nil, err
	}
	noHook := s.OnStart == ""
	if err := s.updateForRequest(ctx, func(cur *state) (*state, error) { return cur.start(r.Body, epoch, noHook) }); err != nil {
		return nil, err
	}
	if a := s.state.Load().agent; a != nil && !a.started {
		return emptyReply{}, s.startAgent(ctx, r.Body, false) // false: do not rerun a hook that has succeeded
	}
	return emptyReply{}, nil
}

// configure saves a network config and runs the on-network hook, unless it has already succeeded
// for that config.
func (s *Sled) configure(ctx context.Context, r *runtime.Request[wire.SledNetworkConfig]) (any, error) {
	r.Body.RackID = nats.Header(r.Header).Get(wire.HeaderRackID)
	var err error
	if r.Body.Epoch, err = epochHeader(r.Header); err != nil {
		return nil, err
	}
	pending, noHook := false, s.OnNetwork == ""
	err = s.updateForRequest(ctx, func(cur *state) (*state, error) {
		next, err := cur.acceptNetwork(r.Body, s.clock(), noHook)
		r.Body.RackID = cur.rackID // the rack header is optional, but later steps compare the rack ID
		pending = err == nil && next.isPendingNetwork(r.Body)
		return next, err
	})
	if err != nil {
		return nil, err
	}
	if pending {
		if err = s.applyNetwork(ctx, r.Body); err == nil {
			err = s.state.Load().checkApplied(r.Body)
		}
	}
	return wire.SledNetworkDone{Generation: r.Body.Generation}, err
}

// reset erases the sled's rack membership and schedules the on-leave hook. It rejects an outdated
// request: one from an epoch before the epoch that added the sled to the rack again
// (rejoinedSince).
func (s *Sled) reset(ctx context.Context, r *runtime.Request[wire.SledForget]) (any, error) {
	var err error
	if r.Body.Epoch, err = epochHeader(r.Header); err != nil {
		return nil, err
	}
	// If the network config is on trial, roll it back first, because the reset erases the config to
	// roll back to. Also wait if an on-network hook is still queued, since it may be applying a
	// rollback. If the hook fails, the reset goes ahead. If the hook hangs, this request times out.
	// The caller's retry then finds neither a trial nor a queued hook, and resets the sled without
	// waiting.
	if cur := s.state.Load(); (cur.trial != nil || s.hooks.hasQueued("network")) && cur.rackID == r.Body.RackID && !cur.rejoinedSince(r.Body) {
		s.abortTrial("the sled was reset during the trial")
		if rollback, ok := s.state.Load().pendingRollback(); ok {
			if err := s.applyNetwork(ctx, rollback); err != nil && ctx.Err() != nil {
				return nil, err
			}
		}
	}
	return emptyReply{}, s.updateForRequest(ctx, func(cur *state) (*state, error) {
		next, err := cur.reset(r.Body, func() (quorum.ExchangeKey, error) { return quorum.NewExchangeKey(s.random) })
		if err == nil && cur.rackID != "" && next.pendingLeave == nil && s.OnLeave != "" {
			next.pendingLeave = new(cur.membership())
		}
		return next, err
	})
}
