// Package leader elects one of several replicas as leader, using compare-and-set writes to a key
// with a TTL. Start with [Election.Hold].
package leader

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/nats-io/nuid"

	"muster/internal/ctxtime"
	"muster/runtime/pulse"
	"muster/runtime/store"
	"muster/wire"
)

// Election timing. A leader that cannot renew steps down after leaseDuration. A candidate takes
// over only after takeoverAfter, which is longer. The server deletes the key last, after keyTTL.
const (
	renewEvery = 1500 * time.Millisecond // interval between the leader's renewals
	// limit on a renewal's write, and on the read that checks whether a failed write was stored
	writeTimeout  = time.Second
	leaseDuration = 4 * time.Second         // leadership ends this long after the last successful renewal began
	takeoverAfter = 5500 * time.Millisecond // a candidate takes over a key that was unchanged for this long
	keyTTL        = 8 * time.Second
	pollInterval  = 500 * time.Millisecond // interval between a candidate's reads
	// takeoverGrace is how long a new leader must not act if the key vanished without a handover or
	// an expiry, for example because an operator deleted it. The previous leader keeps acting until
	// its next renewal fails, so this is longer than renewEvery.
	takeoverGrace = 2 * time.Second
)

// Election selects one replica for work that would be harmful or too expensive if several replicas
// did it. The leader is the replica whose id is stored under Key. A leader whose process is paused
// for longer than leaseDuration has lost leadership when it resumes.
//
// At most one replica is the leader at any time, provided that the replicas' clocks run at the same
// rate and that no operator deletes the key (but see takeoverGrace). The clocks need not be
// synchronized.
type Election struct {
	Log  store.Log // the key-value bucket; it must support per-key TTLs
	Key  string
	Name string       // identifies this replica to operators who read the key
	Say  *slog.Logger // logs changes of leadership
}

// Hold campaigns for leadership until ctx is done. Each time this replica wins, Hold calls work
// with a context that ends when leadership is lost. If work returns, the replica resigns and
// campaigns again.
//
// work must call held immediately before any action that only the leader may take, because the
// context can end late in a process that was paused. Package store makes a similar check before
// each write under that context: [store.Awaited] returns false once the lease has expired.
func (e Election) Hold(ctx context.Context, work func(ctx context.Context, held func() bool)) {
	id := e.Name + " " + nuid.Next()
	var seen uint64      // the latest revision observed
	var seenAt time.Time // when that revision was first observed
	for ctx.Err() == nil {
		rev, err := store.Read(ctx, e.Log, e.Key)
		switch {
		case err != nil:
		// Try to acquire the key if it is absent, if it has this replica's id, or if the leader has
		// stopped renewing it. It has this replica's id if a renewal was stored but its ack was
		// lost, and this replica stepped down.
		case rev.Absent(), string(rev.Value) == id, rev.Revision == seen && time.Since(seenAt) > takeoverAfter:
			began := time.Now()
			if revision, err := e.write(ctx, id, rev.Revision); err == nil {
				e.Say.Info("acquired leadership", "key", e.Key, "bucket", e.Log.Bucket())
				grace := time.Duration(0)
				if rev.Absent() && !released(rev) {
					grace = takeoverGrace
				}
				e.lead(ctx, id, revision, began, grace, work)
				e.Say.Info("lost leadership", "key", e.Key, "bucket", e.Log.Bucket())
			}
		case rev.Revision != seen:
			seen, seenAt = rev.Revision, time.Now()
		}
		ctxtime.Sleep(ctx, pollInterval)
	}
}

// released reports whether the previous leader is known to have stepped down: the delete marker rev
// was written by its resign call (HeaderHandedOver), or by the NATS server when the key expired
// (HeaderMarker). Otherwise an operator may have deleted the key or its bucket, and the previous
// leader may not have noticed yet.
func released(rev store.Revision) bool {
	return rev.Header[wire.HeaderHandedOver] != nil || rev.Header[wire.HeaderMarker] != nil
}

// lead runs work and renews the key until leadership is lost, work returns or ctx is done. It then
// resigns. revision is the key's current revision, whose write began at renewed. Until renewed plus
// grace, work's held function returns false.
func (e Election) lead(ctx context.Context, id string, revision uint64, renewed time.Time, grace time.Duration, work func(context.Context, func() bool)) {
	working, stop := context.WithCancel(ctx)
	done := make(chan struct{})
	var expiry atomic.Int64 // end of the lease on the clock pulse.Uptime, which includes machine suspends
	remaining := func() time.Duration { return time.Duration(expiry.Load()) - pulse.Uptime(time.Now()) }
	expiry.Store(int64(pulse.Uptime(renewed) + leaseDuration))
	activeFrom := renewed.Add(grace)
	go func() {
		defer close(done)
		work(store.While(working, func() bool { return remaining() > 0 }), func() bool {
			return working.Err() == nil && !time.Now().Before(activeFrom) && remaining() > 0
		})
	}()
	defer func() {
		stop()
		<-done
		e.resign(revision)
	}()
	for {
		select {
		case <-ctx.Done():
			return
		case <-done:
			return
		case <-time.After(min(renewEvery, remaining())):
		}
		began := time.Now()
		limit := remaining()
		if limit <= 0 {
			return
		}
		rev, err := e.renew(ctx, id, revision, began.Add(limit))
		switch _, lost := errors.AsType[*store.Conflict](err); {
		case err == nil:
			revision = rev
			expiry.Store(int64(pulse.Uptime(began) + leaseDuration))
		case lost:
			return
		}
	}
}

// renew rewrites the key and returns its new revision. If the write fails, renew reads the key to
// find out whether the write was stored anyway. A [*store.Conflict] means that leadership is lost.
func (e Election) renew(ctx context.Context, id string, revision uint64, deadline time.Time) (uint64, error) {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	attempt, cancelAttempt := context.WithTimeout(ctx, writeTimeout)
	rev, err := e.write(attempt, id, revision)
	cancelAttempt()
	if err != nil {
		readCtx, cancelRead := context.WithTimeout(ctx, writeTimeout)
		defer cancelRead()
		rev, err = e.verifyRenewal(readCtx, id, revision, err)
	}
	return rev, err
}

// write stores id under the key, provided that the key's current revision equals expected.
func (e Election) write(ctx context.Context, id string, expected uint64) (uint64, error) {
	return e.Log.Write(ctx, []store.Entry{{Key: e.Key, Value: []byte(id), Follows: expected, TTL: keyTTL}})
}

// verifyRenewal reads the key after a renewal failed with err. last is the key's revision before
// that renewal. It returns the new revision if the renewal was stored, and a [*store.Conflict] if
// the key no longer has this replica's id. Any other error means that the key was not renewed or
// cannot be read.
func (e Election) verifyRenewal(ctx context.Context, id string, last uint64, err error) (uint64, error) {
	rev, readErr := e.Log.Last(ctx, e.Key)
	switch {
	case readErr != nil:
		return 0, readErr
	case string(rev.Value) == id && !rev.Marker: // Marker: the key was deleted
		if rev.Revision != last {
			return rev.Revision, nil
		}
		return 0, fmt.Errorf("renew leadership: %v", err) //nolint:errorlint // with %w, lead could take a Conflict in err for lost leadership
	}
	return 0, &store.Conflict{Found: rev.Revision}
}

// resign deletes the key, unless it has changed since revision, and marks the deletion as a
// handover so that another replica can take over immediately.
func (e Election) resign(revision uint64) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	header := map[string][]string{wire.HeaderKVOperation: {wire.KVDelete}, wire.HeaderHandedOver: {"1"}}
	_, err := e.Log.Write(ctx, []store.Entry{{Key: e.Key, Follows: revision, TTL: time.Second, Header: header}})
	if err != nil {
		e.Say.Debug("leadership not handed over", "key", e.Key, "cause", err)
	}
}
