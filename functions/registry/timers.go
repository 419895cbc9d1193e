package registry

import (
	"cmp"
	"context"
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
	if err := checkName(function); err != nil {
		return nil, err
	}
	bucket, link := custom.Bucket(function), r.bus.Account().Link()
	stream, consumer, filter := wire.BucketStream(bucket), "timers-"+nuid.Next(), wire.KeySubject(bucket, custom.TimerKeys)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer link.ExpectDenied(wire.APIConsumerCreate(stream, consumer, filter), func() { cancel(errNoConsumer) })()
	var page custom.TimerPage
	room := r.bus.MaxValue() - eventOverhead
	err := scan.Pull(ctx, link.JS, stream, consumer, filter, after, func(m wire.Revision) bool {
		m.Key = wire.SubjectKey(bucket, m.Key)
		if room -= timerOverhead + len(m.Key); room >= 0 {
			page.Changes, page.Last = append(page.Changes, custom.TimerChangeOf(m)), m.Revision
		}
		return room >= 0
	})
	if err != nil {
		return nil, wire.Errorf(wire.Unavailable, "cannot read the timers of %s: %v", function, cmp.Or(context.Cause(ctx), err))
	}
	return custom.EventPage{Timers: page}, nil
}
