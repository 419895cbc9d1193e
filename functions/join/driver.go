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

// askTimeout is how long a sled may take to answer.
const askTimeout = 1500 * time.Millisecond

// A record that is not there, or older than what was handed out, is looked at again after 20 ms, doubling to 5 s. Then it is believed.
const (
	behindFirst = 20 * time.Millisecond
	behindMost  = 5 * time.Second
	behindLimit = 10 * time.Second
)

// step does what a rack's record says is next: asks the sleds, and writes once what they answered.
func (f *function) step(ctx context.Context, rack string, a spec.Attempt) spec.Progress {
	again := func(err error) spec.Progress {
		if a.N == 0 && a.Age < machine.Retry(0) && ctx.Err() == nil { // once, and not whenever a sled announces itself
			f.log.Warn("a rack is held up here, it will be tried again", "rack", rack, "cause", err)
		}
		return spec.Progress{Wait: machine.Retry(a.N)}
	}
	base, err := f.racks.View(ctx, rack)
	if err != nil {
		return again(err)
	}
	if base.Revision < a.Revision && a.Age < behindLimit { // what a follower has handed out its leader may not have stored yet
		return spec.Progress{Wait: backoff.After(a.N, behindFirst, behindMost)}
	}
	asks := machine.Plan(base.Doc, a.Age)
	if len(asks) == 0 && base.Revision <= a.Revision { // labels hold up no sled
		if err := f.label(ctx, rack, base.Doc); err != nil {
			return again(err)
		}
	}
	if len(asks) == 0 || base.Revision > a.Revision { // who has the newer revision goes on, and this one's age says nothing of it
		return spec.Progress{}
	}
	if wait := base.Doc.Pause() - a.Age; wait > 0 {
		return spec.Progress{Wait: wait}
	}
	asked := f.Now()
	look := ctx
	if limit := base.Doc.Patience(asks, a.Age); limit > 0 {
		var cancel context.CancelFunc
		look, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}
	answers, err := f.askAll(look, rack, asks)
	if err != nil {
		again(err) // and the record is to say it, too
	}
	if err := f.recognize(ctx, rack, base.Doc, base.Revision, answers); err != nil {
		return again(err)
	}
	var ids []string
	if base.Doc.State == machine.Committing {
		for range base.Doc.Peers {
			ids = append(ids, f.NewID())
		}
	}
	now := f.Now()
	age := a.Age + min(now.Sub(asked), askTimeout) // silence takes its time to be heard; what took longer was a standstill here
	r, err := f.racks.Update(ctx, rack, store.Origin{Trace: a.Trace}, func(doc *machine.Record, revision uint64) (bool, error) {
		if !doc.Exists() {
			return false, nil
		}
		age := age
		if revision != base.Revision { // it has just become what it is
			age = 0
		}
		return doc.Dated(revision, func() (bool, error) { return machine.Absorb(base.Doc, doc, answers, now, ids, age), nil })
	})
	switch {
	case err != nil:
		return again(err)
	case r.Changed:
		f.tell(rack, base.Doc, r.Doc)
		f.ensureCompletion(rack, r.Doc)
		return spec.Progress{Changed: true, Did: string(base.Doc.State)}
	}
	return spec.Progress{Wait: r.Doc.AtMost(machine.Pace(r.Doc, answers, a.N, age), now)}
}

// askAll asks all at once and returns every answer, silence included. With an error there was nothing to send, which counts as the
// answer of each.
func (f *function) askAll(ctx context.Context, rack string, asks []machine.Ask) ([]machine.Answer, error) {
	answers := make([]machine.Answer, len(asks))
	network, err := f.filled(ctx, rack, asks[0].Body)
	if err != nil {
		for i, a := range asks {
			answers[i] = machine.Answer{From: a.To, Op: a.Op, Err: wire.AsError(err)}
		}
		return answers, err
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for i, a := range asks {
		if a.Op == wire.SledNetwork {
			a.Body = network
		}
		wg.Go(func() {
			select {
			case f.asks <- struct{}{}:
				defer func() { <-f.asks }()
				answers[i] = f.askOne(ctx, a)
			case <-ctx.Done():
				answers[i] = machine.Silent(a)
			}
		})
	}
	wg.Wait()
	return answers, nil
}

// filled is the body of a network op with the configs that it names.
func (f *function) filled(ctx context.Context, rack string, body any) (_ any, err error) {
	switch n := body.(type) {
	case wire.SledNetworkConfig:
		n.Config, err = f.config(ctx, rack, n.Generation)
		return n, err
	case machine.OnTrial:
		if n.Config, err = f.config(ctx, rack, n.Generation); err == nil {
			n.Back.Config, err = f.config(ctx, rack, n.Back.Generation)
		}
		return n, err
	}
	return body, nil
}

// askOne asks a sled. An answer that is not what the op answers is an error: nothing is taken for an ack that is none.
func (f *function) askOne(ctx context.Context, a machine.Ask) machine.Answer {
	out := machine.Answer{From: a.To, Op: a.Op}
	if t, ok := a.Body.(machine.OnTrial); ok {
		who := f.askOne(ctx, machine.Ask{To: a.To, Op: wire.SledIdentity, Body: wire.SledAsker{}})
		if out.Err, out.Silent = who.Err, who.Silent; out.Err == nil {
			a.Body, out.Err = t.For(who.Identity, f.Now())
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
	case wire.SledCoordinatorStatus:
		out.Status = &quorum.CoordinatorStatus{}
		reply = out.Status
	case wire.SledCommit:
		reply = &committed
	case wire.SledNetwork:
		reply = &done
	}
	err := f.Ask(ctx, a.To, a.Op, a.Body, reply)
	if of, ok := a.Body.(wire.SledEpoch); ok && err == nil && out.Status.Answered != 0 {
		of.Answered = out.Status.Answered
		*out.Status = quorum.CoordinatorStatus{}
		err = f.Ask(ctx, a.To, a.Op, of, reply)
	}
	n, _ := a.Body.(wire.SledNetworkConfig)
	switch {
	case errors.Is(err, spec.ErrSilent):
		return machine.Silent(a)
	case err != nil:
		out.Err = wire.AsError(err)
	case a.Op == wire.SledIdentity && out.Identity.Baseboard != a.To:
		out.Err = wire.Errorf(wire.Internal, "it answers with an identity that is not its own")
	case a.Op == wire.SledCommit && committed.Status != quorum.StatusCommitted,
		a.Op == wire.SledNetwork && done.Generation != n.Generation:
		out.Err = wire.Errorf(wire.Internal, "it answers with something else than an ack")
	}
	if out.Err != nil {
		out.Identity, out.Status = nil, nil
	}
	return out
}

// asksOfSleds lists what the driver asks of sleds. Preparing and giving shares they do among themselves.
func asksOfSleds() []spec.Ask {
	var asks []spec.Ask
	for _, op := range []string{
		wire.SledIdentity, wire.SledReconfigure, wire.SledCoordinatorStatus, wire.SledCommit, wire.SledStart, wire.SledNetwork,
		wire.SledReset,
	} {
		asks = append(asks, spec.Ask{Function: wire.Sled, Subject: wire.SledSubjects(op)})
	}
	return asks
}
