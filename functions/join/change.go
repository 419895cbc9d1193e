package join

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/go-json-experiment/json"

	"muster/functions/join/machine"
	"muster/functions/join/quorum"
	"muster/functions/join/rackconfig"
	"muster/internal/ctxtime"
	"muster/runtime/payload"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file implements the ops that change a rack after it has joined: members changes its set of
// sleds, and configure and confirm replace its network config. The handlers store the change in the
// rack's record. They may query the sleds but never modify them; the driver does that later.

// rackResult is the result of reading or updating a rack's record.
type rackResult = store.Result[*machine.Record]

// runChange calls attempt with a snapshot of the rack's record and builds the reply. On success,
// attempt must return the result of applyChange. If it returns machine.ErrMoved (the record changed
// concurrently), it is called again with a new snapshot. If from identifies a request that the
// client is repeating, attempt is not called, and the reply is built from that request's stored
// result.
func (f *function) runChange(ctx context.Context, rack string, from store.Origin, attempt func(base *machine.Record) (rackResult, error)) (wire.JoinStarted, error) {
	for {
		result, isRetry, err := f.racks.Recall(from)
		if err == nil && !isRetry {
			var base rackResult
			if base, err = f.racks.View(ctx, rack); err == nil {
				result, err = attempt(base.Doc.At(f.Now())) // in At's copy, a trial that has timed out is over
			}
			if err == nil && result.Changed {
				f.logChange(rack, base.Doc, result.Doc)
			}
		}
		if errors.Is(err, machine.ErrMoved) {
			continue
		}
		if err != nil {
			return wire.JoinStarted{}, adviseAdopt(rack, err)
		}
		generation, err := strconv.ParseUint(string(result.Note), 10, 64)
		return wire.JoinStarted{Rack: rack, ID: result.Doc.ID, Generation: generation, Changed: result.Changed}, err
	}
}

// applyChange updates the record with request, and puts the resulting current generation into the
// result's Note. The store saves the Note with the request's idempotency record. A retry thus gets
// the same generation, even if a trial has timed out in the meantime.
func (f *function) applyChange(ctx context.Context, rack string, from store.Origin, request func(*machine.Record, time.Time) (bool, error)) (rackResult, error) {
	from.Note = new([]byte)
	return f.racks.Update(ctx, rack, from, func(doc *machine.Record, revision uint64) (bool, error) {
		now := f.Now()
		// If several racks list the same sled, the rack that last added a sled at the lowest
		// revision gets it. Update stores that revision in the record, so that a write that adds no
		// sled does not count as a newer claim.
		changed, err := doc.Update(revision, func() (bool, error) { return request(doc, now) })
		*from.Note = strconv.AppendUint(nil, doc.At(now).CurrentGeneration(), 10)
		return changed, err
	})
}

// members handles join.members, which sets the member sleds of a rack.
func (f *function) members(ctx context.Context, r *spec.Request[wire.RackMembers]) (any, error) {
	rack, problems := r.IDs[0], rackconfig.CheckPeers(r.Body.TrustQuorumPeers)
	peers := slices.SortedFunc(slices.Values(r.Body.TrustQuorumPeers), wire.Baseboard.Compare)
	for _, b := range quorum.Violations(quorum.CheckSize("trust_quorum_peers", len(peers))) {
		problems = append(problems, wire.Problem{Field: b.Field, Problem: b.Problem})
	}
	if len(problems) > 0 {
		return nil, invalidRequest(problems)
	}
	return f.runChange(ctx, rack, r.Origin, func(base *machine.Record) (rackResult, error) {
		var replies []machine.SledReply
		request := func(doc *machine.Record, now time.Time) (bool, error) {
			return doc.SetMembers(base, peers, replies, now)
		}
		// Try the request on a copy first. Because replies is still empty, ErrMoved here means that
		// SetMembers needs the sleds' identities in order to decide.
		if _, err := request(base.Clone(), f.Now()); errors.Is(err, machine.ErrMoved) {
			replies = f.pollMembers(ctx, base, peers)
		}
		return f.applyChange(ctx, rack, r.Origin, request)
	})
}

const (
	pollPause  = 250 * time.Millisecond // delay between two polls of a rack's sleds
	pollMargin = 750 * time.Millisecond // time reserved before the request's deadline to store the result
)

// pollMembers requests the identities of the sleds that hold, or are about to receive, a share of
// the rack's secret. If changing the members to peers would be rejected only because some sleds did
// not reply, it repeats the requests until they do, or until pollMargin before ctx's deadline.
func (f *function) pollMembers(ctx context.Context, base *machine.Record, peers []wire.Baseboard) []machine.SledReply {
	replies := f.askIdentities(ctx, base, base.Participants())
	deadline, ok := ctx.Deadline()
	if !ok {
		return replies
	}
	ctx, cancel := context.WithDeadline(ctx, deadline.Add(-pollMargin))
	defer cancel()
	for base.NeedsSilent(peers, replies) && ctxtime.Sleep(ctx, pollPause) {
		next := f.askIdentities(ctx, base, base.Participants())
		if ctx.Err() != nil && base.NeedsSilent(peers, next) {
			break // a poll that was cut short may list healthy sleds as unresponsive
		}
		replies = next
	}
	return replies
}

// The default and maximum duration of a network trial. A trial blocks membership changes.
const (
	trialDefault = "5m"
	trialMax     = 24 * time.Hour
)

// configure handles join.configure. It applies a network config on trial: the sleds roll back
// unless the config is confirmed within the requested time. A time of 0 skips the trial.
func (f *function) configure(ctx context.Context, r *spec.Request[wire.RackConfigure]) (any, error) {
	within, err := time.ParseDuration(cmp.Or(r.Body.ConfirmWithin, trialDefault))
	switch {
	case err != nil || within < 0 || within > trialMax:
		return nil, wire.Invalid("confirm_within", `confirm_within must be a duration of at most 24h, such as "5m"; "0s" confirms immediately`)
	case r.Body.RackNetworkConfig == nil:
		return nil, invalidRequest([]wire.Problem{{Field: "rack_network_config", Problem: "is required"}})
	}
	rack := r.IDs[0]
	return f.runChange(ctx, rack, r.Origin, func(base *machine.Record) (rackResult, error) {
		replies := f.askIdentities(ctx, base, base.Peers)
		if err := f.checkCurrent(ctx, rack, base, replies); err != nil {
			return rackResult{}, err
		}
		config, err := f.stageNextConfig(ctx, rack, base, r.Body.RackNetworkConfig, within > 0, replies)
		if err != nil {
			return rackResult{}, err
		}
		result, err := f.applyChange(ctx, rack, r.Origin, func(doc *machine.Record, now time.Time) (bool, error) {
			return doc.Configure(base, config.generation, within, now)
		})
		// config.revision is nonzero if this request stored the config in its own bucket.
		if config.revision != 0 && machine.NeverAccepted(result.Doc, config.generation, err) {
			err = cmp.Or(err, f.deleteConfig(rack, config)) // the record did not accept the config
		}
		return result, err
	})
}

// stageNextConfig validates c and stores it in the bucket f.Networks under the next generation. If
// c equals the current config, it stores nothing and returns generation 0. Where c has a redacted
// BGP authentication key, the same peer's key from the current config is used.
func (f *function) stageNextConfig(ctx context.Context, rack string, base *machine.Record, c *wire.RackNetworkConfig, onTrial bool, replies []machine.SledReply) (stagedConfig, error) {
	if err := base.Unconfigurable(); err != nil {
		return stagedConfig{}, err
	}
	current, err := f.readCurrentConfig(ctx, rack, base)
	if err != nil {
		return stagedConfig{}, err
	}
	if c = rackconfig.Unredacted(c, current); rackconfig.Same(c, current) {
		return stagedConfig{}, nil
	}
	req := &wire.JoinRequest{TrustQuorumPeers: base.Peers, RackNetworkConfig: c}
	problems := rackconfig.Check(req)
	if rackconfig.Normal(req).RackNetworkConfig.RackSubnet != base.RackSubnet {
		problems = append(problems, wire.Problem{Field: subnetField, Problem: "cannot change: sled subnets are already allocated from " + base.RackSubnet})
	}
	if len(problems) > 0 {
		return stagedConfig{}, invalidRequest(problems)
	}
	if onTrial {
		if err := f.checkTrialPossible(ctx, rack, base, c, replies); err != nil {
			return stagedConfig{}, err
		}
	}
	return f.storeConfig(ctx, rack, base.HighestGeneration()+1, c)
}

const subnetField = "rack_network_config.rack_subnet"

// trialOverhead is an upper bound on the bytes in a trial request besides its two configs.
const trialOverhead = 512

// checkTrialPossible returns an error if a sled that replies is too old to support trials, or if
// the request that starts the trial on a sled would be too large. That request carries both c and
// the config to roll back to.
func (f *function) checkTrialPossible(ctx context.Context, rack string, base *machine.Record, c *wire.RackNetworkConfig, replies []machine.SledReply) error {
	rollback, err := f.readConfig(ctx, rack, base.Accepted)
	if err != nil {
		return err
	}
	encoded, err := json.Marshal([]any{c, rollback})
	if err != nil {
		return err
	}
	if limit := min(payload.Max, f.Networks.MaxValue()) - trialOverhead; len(encoded) > limit {
		return store.TooLarge("the trial config together with the rollback config", len(encoded), limit)
	}
	return machine.CheckTrialSupport(replies)
}

// confirm handles join.confirm, which makes the config on trial permanent.
func (f *function) confirm(ctx context.Context, r *spec.Request[wire.RackConfirm]) (any, error) {
	rack, generation := r.IDs[0], r.Body.Generation
	if generation == 0 {
		return nil, wire.Invalid("generation", "generation is required: pass the generation that configure returned")
	}
	reply, err := f.runChange(ctx, rack, r.Origin, func(*machine.Record) (rackResult, error) {
		return f.applyChange(ctx, rack, r.Origin, func(doc *machine.Record, now time.Time) (bool, error) { return doc.Confirm(generation, now) })
	})
	reply.Generation = generation // a later trial may already have begun
	return reply, err
}
