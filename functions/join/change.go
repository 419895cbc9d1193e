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
	"muster/runtime/payload"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// outcome is that of a change of a rack's record.
type outcome = store.Result[*machine.Record]

// change has a request for a rack that has joined judged on its record, again while that moves on, and makes the reply.
func (f *function) change(ctx context.Context, rack string, from store.Origin, judge func(base *machine.Record) (outcome, error)) (wire.JoinStarted, error) {
	for {
		result, again, err := f.racks.Recall(from)
		if err == nil && !again {
			var base outcome
			if base, err = f.racks.View(ctx, rack); err == nil {
				result, err = judge(base.Doc.At(f.Now()))
			}
			if err == nil && result.Changed {
				f.tell(rack, base.Doc, result.Doc)
			}
		}
		if errors.Is(err, machine.ErrMoved) {
			continue
		}
		if err != nil {
			return wire.JoinStarted{}, err
		}
		generation, err := strconv.ParseUint(string(result.Note), 10, 64)
		return wire.JoinStarted{Rack: rack, ID: result.Doc.ID, Generation: generation, Changed: result.Changed}, err
	}
}

// apply applies a request to the record, and notes the generation in force then: that depends on the time, and a retry is told the same.
func (f *function) apply(ctx context.Context, rack string, from store.Origin, request func(*machine.Record, time.Time) (bool, error)) (outcome, error) {
	from.Note = new([]byte)
	return f.racks.Update(ctx, rack, from, func(doc *machine.Record, revision uint64) (bool, error) {
		now := f.Now()
		changed, err := doc.Dated(revision, func() (bool, error) { return request(doc, now) })
		*from.Note = strconv.AppendUint(nil, doc.At(now).InForce(), 10)
		return changed, err
	})
}

func (f *function) members(ctx context.Context, r *spec.Request[wire.RackMembers]) (any, error) {
	rack, found := r.IDs[0], rackconfig.CheckPeers(r.Body.TrustQuorumPeers)
	peers := slices.SortedFunc(slices.Values(r.Body.TrustQuorumPeers), wire.Baseboard.Compare)
	for _, b := range quorum.Broken(quorum.CheckSize("trust_quorum_peers", len(peers))) {
		found = append(found, wire.Problem{Field: b.Field, Problem: b.Problem})
	}
	if len(found) > 0 {
		return nil, invalid(found)
	}
	return f.change(ctx, rack, r.Origin, func(base *machine.Record) (outcome, error) {
		var answers []machine.Answer
		request := func(doc *machine.Record, now time.Time) (bool, error) {
			return doc.SetMembers(base, peers, answers, now)
		}
		if _, err := request(base.Clone(), f.Now()); errors.Is(err, machine.ErrMoved) { // it depends on the sleds
			if answers, err = f.pollMembers(ctx, rack, base, peers); err != nil {
				return outcome{}, err
			}
		}
		return f.apply(ctx, rack, r.Origin, request)
	})
}

const (
	pollPause  = 250 * time.Millisecond // between two polls of a rack's sleds
	pollMargin = 750 * time.Millisecond // left of a request's deadline to store its outcome
)

// pollMembers requests the identities of a rack's sleds. While only silent sleds prevent the change
// to peers, it polls again until shortly before the deadline.
func (f *function) pollMembers(ctx context.Context, rack string, base *machine.Record, peers []wire.Baseboard) ([]machine.Answer, error) {
	asks := machine.Each(base.Concerned(), wire.SledIdentity, nil)
	answers, err := f.askAll(ctx, rack, asks)
	deadline, ok := ctx.Deadline()
	if err != nil || !ok {
		return answers, err
	}
	ctx, cancel := context.WithDeadline(ctx, deadline.Add(-pollMargin))
	defer cancel()
	for base.NeedsSilent(peers, answers) && sleep(ctx, pollPause) {
		next, err := f.askAll(ctx, rack, asks)
		if err != nil {
			return nil, err
		}
		if ctx.Err() != nil && base.NeedsSilent(peers, next) {
			break // a poll that was cut short may list working sleds as silent
		}
		answers = next
	}
	return answers, nil
}

// How long a trial lasts. While it does, the members cannot change.
const (
	trialDefault = "5m"
	trialMost    = 24 * time.Hour
)

func (f *function) configure(ctx context.Context, r *spec.Request[wire.RackConfigure]) (any, error) {
	within, err := time.ParseDuration(cmp.Or(r.Body.ConfirmWithin, trialDefault))
	switch {
	case err != nil || within < 0 || within > trialMost:
		return nil, wire.Invalid("confirm_within", `confirm_within must be a duration of at most 24h, as "5m"; "0s" confirms at once`)
	case r.Body.RackNetworkConfig == nil:
		return nil, invalid([]wire.Problem{{Field: "rack_network_config", Problem: "is required"}})
	}
	rack := r.IDs[0]
	return f.change(ctx, rack, r.Origin, func(base *machine.Record) (outcome, error) {
		config, err := f.next(ctx, rack, base, r.Body.RackNetworkConfig, within > 0)
		if err != nil {
			return outcome{}, err
		}
		result, err := f.apply(ctx, rack, r.Origin, func(doc *machine.Record, now time.Time) (bool, error) {
			return doc.Configure(base, config.generation, within, now)
		})
		if config.revision != 0 && machine.NotTaken(result.Doc, config.generation, err) {
			ctx, cancel := context.WithTimeout(context.Background(), dropLimit)
			defer cancel()
			err = cmp.Or(err, f.drop(ctx, rack, config))
		}
		return result, err
	})
}

// next judges a config for a rack that has joined, and stores it as the next generation unless it is the one in force.
func (f *function) next(ctx context.Context, rack string, base *machine.Record, c *wire.RackNetworkConfig, trial bool) (kept, error) {
	if err := base.Unconfigurable(); err != nil {
		return kept{}, err
	}
	present, err := f.accepted(ctx, rack, base)
	if err != nil {
		return kept{}, err
	}
	if c = rackconfig.Unredacted(c, present); rackconfig.Same(c, present) {
		return kept{}, nil
	}
	whole := &wire.JoinRequest{TrustQuorumPeers: base.Peers, RackNetworkConfig: c}
	found := rackconfig.Check(whole)
	if rackconfig.Normal(whole).RackNetworkConfig.RackSubnet != base.RackSubnet {
		found = append(found, wire.Problem{Field: subnetField, Problem: "cannot change: the sleds have their subnets from " + base.RackSubnet})
	}
	if len(found) > 0 {
		return kept{}, invalid(found)
	}
	if trial {
		if err := f.triable(ctx, rack, base, c); err != nil {
			return kept{}, err
		}
	}
	return f.keep(ctx, rack, base.Highest()+1, c)
}

const subnetField = "rack_network_config.rack_subnet"

// trialFrame is more than a trial's request has beside its two configs, in bytes.
const trialFrame = 512

// triable tells why the sleds could not take a config on trial.
func (f *function) triable(ctx context.Context, rack string, base *machine.Record, c *wire.RackNetworkConfig) error {
	back, err := f.config(ctx, rack, base.Accepted)
	if err != nil {
		return err
	}
	both, err := json.Marshal([]any{c, back})
	if err != nil {
		return err
	}
	if limit := min(payload.Max, f.Networks.MaxValue()) - trialFrame; len(both) > limit {
		return store.TooLarge("the config on trial with the one to go back to", len(both), limit)
	}
	answers, err := f.askAll(ctx, rack, machine.Each(base.Peers, wire.SledIdentity, wire.SledAsker{}))
	return cmp.Or(err, machine.Untriable(answers))
}

func (f *function) confirm(ctx context.Context, r *spec.Request[wire.RackConfirm]) (any, error) {
	rack, generation := r.IDs[0], r.Body.Generation
	if generation == 0 {
		return nil, wire.Invalid("generation", "generation is required: the one that configure has answered")
	}
	reply, err := f.change(ctx, rack, r.Origin, func(*machine.Record) (outcome, error) {
		return f.apply(ctx, rack, r.Origin, func(doc *machine.Record, now time.Time) (bool, error) { return doc.Confirm(generation, now) })
	})
	reply.Generation = generation // not that of a later trial
	return reply, err
}
