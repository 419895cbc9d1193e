package sled

import (
	"context"
	"strconv"
	"time"

	"muster/functions/join/quorum"
	"muster/runtime"
	"muster/wire"
)

// Function is the value of a sled's function, which tells what it is but cannot serve.
func Function(b wire.Baseboard) runtime.Function {
	s := &Sled{Config: Config{Baseboard: b}}
	return s.Function()
}

// Function is the sled as a function. Its ops are no triggers: only the control plane and other sleds ask.
func (s *Sled) Function() runtime.Function {
	epoch := []wire.Code{wire.WrongRack, wire.StaleEpoch, wire.EpochConflict, wire.NotMember, wire.LastCommittedEpochMismatch}
	return runtime.Function{
		Name: wire.Sled, Instance: []string{s.Baseboard.PartNumber, s.Baseboard.SerialNumber}, Version: Version,
		Description: "a sled: its part in the rack's trust quorum, its start and its network",
		Keys:        []runtime.Key{{Bucket: wire.BucketSleds, Key: wire.SledKey(s.Baseboard), Writes: true}},
		Asks:        asksOfSleds(),
		Ops: []runtime.Op{
			runtime.NewOp[struct{}, wire.Identity](runtime.Op{
				Name: wire.SledIdentity, Description: "who this sled is and how far it is",
			}, s.identity),
			runtime.NewOp[quorum.Reconfigure, struct{}](runtime.Op{
				Name: wire.SledReconfigure, Codes: epoch, Description: "makes this sled the coordinator of an epoch",
			}, s.reconfigure),
			runtime.NewOp[struct{}, quorum.CoordinatorStatus](runtime.Op{
				Name: wire.SledCoordinatorStatus, Codes: []wire.Code{wire.NotCoordinator},
				Description: "how far the epoch has come that this sled coordinates",
			}, s.coordinatorStatus),
			runtime.NewOp[quorum.Prepare, struct{}](runtime.Op{
				Name: wire.SledPrepare, Codes: append([]wire.Code{wire.ShareMismatch}, epoch...),
				Description: "gives this sled its share of an epoch",
			}, s.prepare),
			runtime.NewOp[quorum.Commit, quorum.Committed](runtime.Op{
				Name: wire.SledCommit, Codes: []wire.Code{wire.WrongRack, wire.StaleEpoch, wire.NotPrepared},
				Description: "tells this sled that every member has prepared",
			}, s.commit),
			runtime.NewOp[quorum.ShareRequest, quorum.SealedShare](runtime.Op{
				Name: wire.SledShare, Codes: []wire.Code{wire.WrongRack, wire.NotPrepared, wire.NotMember},
				Description: "gives a member this sled's share of a committed epoch, sealed to it",
			}, s.share),
			runtime.NewOp[wire.StartSled, struct{}](runtime.Op{
				Name: wire.SledStart, Codes: []wire.Code{wire.WrongRack, wire.NotPrepared, wire.AlreadyStarted},
				Description: "starts this sled's agent",
			}, s.start),
			runtime.NewOp[wire.SledNetworkConfig, wire.SledNetworkDone](runtime.Op{
				Name: wire.SledNetwork, Codes: []wire.Code{wire.WrongRack, wire.NotPrepared, wire.StaleGeneration, wire.GenerationConflict},
				Description: "gives this sled a network config",
			}, s.configure),
			runtime.NewOp[wire.SledForget, struct{}](runtime.Op{
				Name: wire.SledReset, Codes: []wire.Code{wire.WrongRack, wire.StaleEpoch}, Description: "makes this sled forget its rack",
			}, s.reset),
		},
	}
}

// done is the reply of an op that has nothing to say.
type done = struct{}

func (s *Sled) identity(_ context.Context, r *runtime.Request[struct{}]) (any, error) {
	id := s.says()
	if asker := first(r.Header, wire.HeaderAsker); asker != "" {
		id.Clock = new(s.clock())
		if asker != wire.Join && asker != s.process {
			wake(s.met)
		}
	}
	return id, nil
}

// says is what this process says of the sled.
func (s *Sled) says() wire.Identity {
	id := s.state.Load().identity()
	id.Slot, id.Hive, id.Twin = s.Slot, s.Hive, s.twin.Load()
	return id
}

// reconfigure answers when the order is stored, and the configuration too if no secret must be recovered for it first. The
// rest goes on in the background. Repeated, it makes the coordinator look again whether its members hold their shares.
func (s *Sled) reconfigure(ctx context.Context, r *runtime.Request[quorum.Reconfigure]) (any, error) {
	repeated := false
	err := s.changeFor(ctx, func(now *state) (*state, error) {
		next, err := now.reconfigure(r.Body)
		repeated = next == now
		if err != nil || r.Body.LastCommittedEpoch != nil {
			return next, err
		}
		return next.deal(s.random, nil)
	})
	if err != nil {
		return nil, err
	}
	if repeated {
		wake(s.asked)
	}
	return done{}, nil
}

// coordinatorStatus is what keeps a coordinator at work, for the rack and the epoch that are asked for, by who has just heard an
// answer. A replica of an older version names neither, and means what there is, now.
func (s *Sled) coordinatorStatus(_ context.Context, r *runtime.Request[struct{}]) (any, error) {
	epoch, err := epochIn(r.Header)
	if err != nil {
		return nil, err
	}
	answered, err := numberIn(r.Header, wire.HeaderAnswered)
	if err != nil {
		return nil, err
	}
	now, rack := s.state.Load(), first(r.Header, wire.HeaderRackID)
	if err := now.coordinates(rack, epoch); err != nil {
		return nil, err
	}
	at := time.UnixMilli(int64(answered)) //nolint:gosec // another time than it was is no recent one
	if rack == "" {
		at = time.Now()
	}
	wanted := s.want(now.coordination.order, at)
	p := s.progress.Load()
	if p == nil || p.of != now.coordination {
		p = &progress{}
	}
	status, err := now.status(p)
	if err != nil {
		return nil, err
	}
	if !wanted && now.coordination.open() {
		status.Answered = time.Now().UnixMilli()
	}
	return status, nil
}

// first is the first value of a header, "" for none.
func first(header map[string][]string, name string) string {
	if v := header[name]; len(v) > 0 {
		return v[0]
	}
	return ""
}

// epochIn is the epoch that a request names beside its body, 0 for none.
func epochIn(header map[string][]string) (uint64, error) { return numberIn(header, wire.HeaderEpoch) }

// numberIn is the number in a header, 0 for none.
func numberIn(header map[string][]string, name string) (uint64, error) {
	v := first(header, name)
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
	r.Body.Commitments = first(r.Header, wire.HeaderCommitments)
	return done{}, s.takePrepare(ctx, r.Body)
}

func (s *Sled) takePrepare(ctx context.Context, r quorum.Prepare) error {
	return s.changeFor(ctx, func(now *state) (*state, error) { return now.prepare(r) })
}

func (s *Sled) commit(ctx context.Context, r *runtime.Request[quorum.Commit]) (any, error) {
	err := s.changeFor(ctx, func(now *state) (*state, error) { return now.commit(r.Body) })
	return quorum.Committed{Status: quorum.StatusCommitted}, err
}

// catchUp commits an epoch that the member who asks for a share of it has committed. One that does not say so is asked.
func (s *Sled) catchUp(ctx context.Context, r *runtime.Request[quorum.ShareRequest]) error {
	said, err := epochIn(r.Header)
	q := r.Body
	if err != nil || !s.state.Load().behind(q) || said != q.Epoch && committedBy(ctx, s.ask, q.Requester, q.RackID) != q.Epoch {
		return err
	}
	return s.changeFor(ctx, func(now *state) (*state, error) {
		if !now.behind(q) {
			return now, nil
		}
		return now.committing(q.Epoch), nil
	})
}

func (s *Sled) share(ctx context.Context, r *runtime.Request[quorum.ShareRequest]) (any, error) {
	if err := s.catchUp(ctx, r); err != nil {
		return nil, err
	}
	now := s.state.Load()
	share, to, err := now.share(r.Body)
	if err != nil {
		return nil, err
	}
	sealed, err := now.key.Seal(s.random, share, to)
	return quorum.SealedShare{Share: sealed}, err
}

func (s *Sled) start(ctx context.Context, r *runtime.Request[wire.StartSled]) (any, error) {
	epoch, err := epochIn(r.Header)
	if err != nil {
		return nil, err
	}
	if err := s.clearUp(ctx); err != nil { // afterwards it would undo the start
		return nil, err
	}
	if err := s.changeFor(ctx, func(now *state) (*state, error) { return now.start(r.Body, epoch, s.OnStart == "") }); err != nil {
		return nil, err
	}
	if a := s.state.Load().agent; a != nil && !a.started {
		return done{}, s.startAgent(ctx, r.Body, false)
	}
	return done{}, nil
}

func (s *Sled) configure(ctx context.Context, r *runtime.Request[wire.SledNetworkConfig]) (any, error) {
	r.Body.RackID = first(r.Header, wire.HeaderRackID)
	var err error
	if r.Body.Epoch, err = epochIn(r.Header); err != nil {
		return nil, err
	}
	pending := false
	err = s.changeFor(ctx, func(now *state) (*state, error) {
		next, err := now.take(r.Body, s.clock(), s.OnNetwork == "")
		r.Body.RackID = now.rack // also where the request does not say
		pending = err == nil && next.awaits(r.Body)
		return next, err
	})
	if err != nil {
		return nil, err
	}
	if pending {
		if err = s.writeNetwork(ctx, r.Body); err == nil {
			err = s.state.Load().inForce(r.Body)
		}
	}
	return wire.SledNetworkDone{Generation: r.Body.Generation}, err
}

func (s *Sled) reset(ctx context.Context, r *runtime.Request[wire.SledForget]) (any, error) {
	var err error
	if r.Body.Epoch, err = epochIn(r.Header); err != nil {
		return nil, err
	}
	// Afterwards nothing is known to go back to. So the command for that must at least have begun; one that hangs holds up no repeat.
	if now := s.state.Load(); (now.trial != nil || s.hooks.queued("network")) && now.rack == r.Body.RackID && !now.outlives(r.Body) {
		s.endTrial("it is to forget its rack")
		if back, is := s.state.Load().returning(); is {
			if err := s.writeNetwork(ctx, back); err != nil && ctx.Err() != nil {
				return nil, err
			}
		}
	}
	return done{}, s.changeFor(ctx, func(now *state) (*state, error) {
		next, err := now.forget(r.Body, func() (quorum.ExchangeKey, error) { return quorum.NewExchangeKey(s.random) })
		if err == nil && now.rack != "" && next.leaving == nil && s.OnLeave != "" {
			next.leaving = new(now.self())
		}
		return next, err
	})
}
