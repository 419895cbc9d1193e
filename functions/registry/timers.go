package registry

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"

	"github.com/nats-io/nuid"

	"muster/internal/custom"
	"muster/internal/scan"
	"muster/wire"
)

// timerOverhead is an upper bound on the encoded size of a timer without its key.
const timerOverhead = 34

var errNoConsumer = errors.New("the registry's NATS user may not create consumers; run muster perms again")

// timers reads the first revisions of a function's timers that follow the revision after.
func (r *registry) timers(ctx context.Context, function string, after uint64) (any, error) {
	var page custom.TimerPage
	room := r.bus.MaxValue() - eventOverhead
	err := r.pullKeys(ctx, function, custom.TimerKeys, after, func(m wire.Revision) bool {
		room -= timerOverhead + len(m.Key)
		if room >= 0 {
			page.Changes, page.Last = append(page.Changes, custom.TimerChangeOf(m)), m.Revision
		}
		return room >= 0
	})
	return custom.EventPage{Timers: page}, err
}

// pendingPage is like timers for the function's pending keys.
func (r *registry) pendingPage(ctx context.Context, function string, after uint64) (custom.EventPage, error) {
	const overhead = 120

	var page custom.EventPage
	room := r.bus.MaxValue() - eventOverhead
	err := r.pullKeys(ctx, function, custom.PendingKeys, after, func(m wire.Revision) bool {
		room -= overhead + len(m.Key) + base64.StdEncoding.EncodedLen(len(m.Value))
		if room >= 0 {
			page.Pending = append(page.Pending, custom.PendingRevision{Key: m.Key, Revision: m.Revision, Time: m.Time, Value: m.Value, Marker: m.Marker})
		}
		return room >= 0
	})
	return page, err
}

// pullKeys is [scan.Pull] for some keys of a function's bucket.
func (r *registry) pullKeys(ctx context.Context, function, keys string, after uint64, visit func(wire.Revision) bool) error {
	if err := checkName(function); err != nil {
		return err
	}

	bucket, link := custom.Bucket(function), r.bus.Account().Link()
	stream, consumer, filter := wire.BucketStream(bucket), "timers-"+nuid.Next(), wire.KeySubject(bucket, keys)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer link.ExpectDenied(wire.APIConsumerCreate(stream, consumer, filter), func() { cancel(errNoConsumer) })()

	err := scan.Pull(ctx, link.JS, stream, consumer, filter, after, func(m wire.Revision) bool {
		m.Key = wire.SubjectKey(bucket, m.Key)
		return visit(m)
	})
	if err != nil {
		return wire.Errorf(wire.Unavailable, "cannot read the keys %s of %s: %v", keys, function, cmp.Or(context.Cause(ctx), err))
	}
	return nil
}
