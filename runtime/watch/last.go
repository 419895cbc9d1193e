package watch

import (
	"cmp"
	"context"
	"errors"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/internal/reader"
	"muster/runtime/link"
	"muster/runtime/server"
	"muster/wire"
)

// ErrNotPermitted means that the NATS user lacks permission to read a key.
var ErrNotPermitted = reader.ErrNotPermitted

// errDone stops the reader of Last once the result is known.
var errDone = errors.New("read complete")

// Last reads the current revision of a key in a KV bucket. The result's Absent method reports
// whether the key has no value. Last reads through a temporary consumer, so it needs the same
// permission as watching the key with [Follow]. Without that permission it returns
// [ErrNotPermitted] and logs nothing, so callers can use it for optional data.
func Last(ctx context.Context, l *link.Link, bucket, key string) (wire.Revision, error) {
	if !l.NC.IsConnected() {
		return wire.Revision{}, server.NotConnected()
	}
	rev, r := wire.Revision{Key: key}, newReader(l, bucket, wire.KeySubject(bucket, key), jetstream.DeliverLastPerSubjectPolicy)
	// Optional: fail at once if permission is denied; Lifetime 0: only ctx limits the time
	r.Optional, r.Lifetime = true, 0
	r.OnStart = func(s reader.Start) error {
		if s.Consumer.NumPending == 0 && s.Consumer.Delivered.Consumer == 0 { // the key does not exist
			return errDone
		}
		return nil
	}
	r.OnMessage = func(msg *nats.Msg, meta *nats.MsgMetadata) error {
		rev = server.Revision(bucket, msg, meta)
		return errDone
	}
	if err := r.Run(ctx, nil); !errors.Is(err, errDone) {
		return wire.Revision{}, cmp.Or(err, ctx.Err())
	}
	return rev, nil
}
