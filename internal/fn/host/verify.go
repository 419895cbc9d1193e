package host

import (
	"context"
	"errors"
	"time"

	"muster/internal/fn/core"
	"muster/internal/reserve"
	"muster/runtime"
	"muster/wire"
)

// Verify returns an error if def must not replace live, because it cannot read a sample of the stored
// records. live is nil if no version is live, or if that one does not start. With create, Verify first
// has the function's storage created. The error is retryable unless def is unfit, or has no space.
func Verify(ctx context.Context, def, live *core.Function, o Options, create bool) error {
	bus, err := connect(def.Name, o, runtime.Options{})
	if err != nil {
		return wire.Errorf(wire.Unavailable, "%v", err)
	}
	defer closeBus(bus) //nolint:errcheck // it has no write in flight
	if create {
		// JetStream may not answer one of several nodes that create the same stream.
		creating, cancel := context.WithTimeout(ctx, readTimeout)
		defer cancel()

		isKnown, err := createSmall(creating, bus, def.Name)
		switch {
		case reserve.IsRefusal(err):
			return errors.New(wire.AsError(err).Message)
		case err != nil:
			return err
		case !isKnown:
			return wire.Errorf(wire.Unavailable, "the registry has not created the function's streams")
		}
	}
	h := newHost(def, bus, o.Log)
	var sample []wire.Revision
	if err = bus.Account().Use(ctx, h.function("").Buckets[0]); err == nil {
		sample, err = h.sample(ctx)
	}
	if err != nil {
		return wire.Errorf(wire.Unavailable, "cannot read the records: %s", wire.AsError(err).Message)
	}
	ctx, cancel := context.WithTimeout(ctx, checkWithin)
	defer cancel()
	return checkSample(ctx, def, live, sample)
}

// checkWithin makes the sample smaller if an upgrade is slow.
const checkWithin = 10 * time.Second

// checkSample checks records until ctx ends. It refuses a single one only if that is known not to be corrupt.
func checkSample(ctx context.Context, def, live *core.Function, sample []wire.Revision) error {
	read := func(f *core.Function, r wire.Revision) error {
		record, err := f.Decode(r.Value)
		if err == nil {
			_, err = f.Current(record)
		}
		return err
	}
	unreadable := 0
	for _, r := range sample {
		if ctx.Err() != nil {
			break
		}
		err := read(def, r)
		problem, isProblem := errors.AsType[*core.DecodeError](err)
		if e, isGuestFailure := errors.AsType[*wire.Error](err); isGuestFailure && !isProblem {
			return e
		} else if !isProblem {
			continue
		}
		unreadable++
		if problem.IsNewer || live == nil && unreadable >= minUnreadable || live != nil && read(live, r) == nil {
			return wire.Errorf(wire.CorruptRecord, "it cannot read the stored records: that of the %s %.64q %s", def.Key, core.KeyOf(r.Key), problem.Problem)
		}
	}
	return nil
}
