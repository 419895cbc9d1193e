// Package level stores the cluster's level, and raises it after an upgrade. Start with [Keep]. Package
// release has the gate that refuses features above the level.
//
// The level and an admin's hold are one key, so compare-and-set decides whether a hold comes in time. The
// key is in a bucket that released clusters have, so a hold can precede the upgrade.
package level

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/ctxtime"
	"muster/internal/release"
	"muster/runtime/server"
	"muster/wire"
)

// The key is among the idempotency records, which the registry's released NATS users may write.
var (
	key     = wire.IdempotencyKey("level", nil, "cluster")
	Subject = wire.KeySubject(wire.BucketFunctions, key)
	Stream  = wire.BucketStream(wire.BucketFunctions)
)

// Record is the stored level.
type Record struct {
	release.State
	Unknown jsontext.Value `json:",embed"` // fields of newer releases

	revision uint64
}

// Decode decodes the key's value, which is empty if the key is missing or deleted.
func Decode(value []byte) (Record, error) {
	var r Record
	if len(value) == 0 {
		r.Level = release.Ungated
		return r, nil
	}

	if err := json.Unmarshal(value, &r); err != nil || r.Level < release.Ungated {
		return Record{}, fmt.Errorf("the stored level is damaged; to have it determined again, run nats kv del %s %s", wire.BucketFunctions, key)
	}
	return r, nil
}

// Read reads the level from the bucket's leader. It creates no bucket.
func Read(ctx context.Context, nc *nats.Conn) (Record, error) {
	body, err := json.Marshal(server.GetRequest{LastFor: Subject})
	if err != nil {
		return Record{}, err
	}

	reply, err := nc.RequestWithContext(ctx, wire.APIMessageGet(Stream), body)
	if err != nil {
		return Record{}, fmt.Errorf("read bucket %s: %w", wire.BucketFunctions, err)
	}

	var got server.GetReply
	if err := json.Unmarshal(reply.Data, &got); err != nil {
		return Record{}, fmt.Errorf("read bucket %s: %w", wire.BucketFunctions, err)
	}
	if e := got.Error; e != nil && e.ErrorCode != server.CodeNoMessage && e.ErrorCode != server.CodeStreamNotFound {
		return Record{}, fmt.Errorf("read bucket %s: %w", wire.BucketFunctions, e)
	}

	r, err := Decode(got.Message.Data)
	r.revision = got.Message.Seq
	return r, err
}

// checkPermitted returns an error unless the NATS user may publish to all subjects. Asking first keeps
// the violations of older users out of the logs.
func checkPermitted(ctx context.Context, nc *nats.Conn, subjects ...string) error {
	reply, err := nc.RequestWithContext(ctx, wire.APIUserInfo, nil)
	if errors.Is(err, nats.ErrNoResponders) { // the server has no system account, and cannot say
		return nil
	}

	var user server.User
	if err == nil {
		err = json.Unmarshal(reply.Data, &user)
	}
	if err != nil {
		return fmt.Errorf("request %s: %w", wire.APIUserInfo, err)
	}

	for _, subject := range subjects {
		if p := user.Data.Permissions; p != nil && !p.Publish.Covers(subject) {
			return fmt.Errorf("a replica's NATS user may not publish to %s; run muster perms again, and reload the servers", subject)
		}
	}
	return nil
}

// update applies change to the stored state, with compare-and-set, and returns the result.
func update(ctx context.Context, nc *nats.Conn, change func(release.State) release.State) (release.State, error) {
	js, err := jetstream.New(nc)
	if err != nil {
		return release.State{}, err
	}

	for {
		r, err := Read(ctx, nc)
		if err != nil {
			return release.State{}, err
		}

		next := change(r.State)
		if next == r.State {
			return next, nil
		}

		r.State = next
		value, err := json.Marshal(r)
		if err != nil {
			return release.State{}, err
		}

		_, err = js.Publish(ctx, Subject, value, jetstream.WithExpectLastSequencePerSubject(r.revision))
		if err == nil {
			return next, nil
		}
		if e := server.APIError(err); e == nil || server.RejectionOf(e) != server.Conflict {
			return release.State{}, fmt.Errorf("write to bucket %s: %w", wire.BucketFunctions, err)
		}
		ctxtime.Sleep(ctx, 10*time.Millisecond) // the other write may not be replicated yet
	}
}

// SetHeld holds the level where it is, or lets it rise again. It needs no replica of this release.
func SetHeld(ctx context.Context, nc *nats.Conn, held bool) (release.State, error) {
	s, err := update(ctx, nc, func(s release.State) release.State {
		if s.Held == held {
			return s
		}
		return release.State{Level: s.Level, Held: held}
	})
	if errors.Is(err, jetstream.ErrNoStreamResponse) {
		return s, fmt.Errorf("%w; if the registry has never run, start muster serve registry while an older replica still runs", err)
	}
	return s, err
}
