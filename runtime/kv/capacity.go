package kv

import (
	"context"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/semaphore"

	"muster/internal/health"
	"muster/internal/reserve"
	"muster/runtime/server"
	"muster/wire"
)

// This file determines how much storage JetStream has, in order to report quotas and to size
// new streams.
//
// NATS reports max_file_store only to the system account. But a standalone server checks whether it
// can reserve a new stream's max_bytes before it validates the rest of the config, so creating an
// invalid stream is a dry run of the reservation. A cluster validates first; there the operator has
// to state the limit with [Account.SetMaxFileStore].

// The byte limit of a new events stream.
const (
	// eventsDefaultBytes applies when the storage size is unknown. It is deliberately not a round
	// number such as 1 GiB: if it equaled max_file_store, the stream would reserve all storage and
	// no other stream could be created.
	eventsDefaultBytes = 600 << 20

	// eventsShrink is the divisor applied to a limit that JetStream rejects. With a small divisor,
	// the first accepted limit would be just below the storage size and leave nothing for the KV
	// buckets.
	eventsShrink = 100
)

// JetStream API error codes.
const (
	codeNoPeers        jetstream.ErrorCode = 10005 // also returned when no server of a cluster has enough storage
	codeNoStorage      jetstream.ErrorCode = 10047
	codeStoreFailed    jetstream.ErrorCode = 10077
	codeStreamTooLarge jetstream.ErrorCode = 10122 // max_bytes exceeds the account's limit per stream
)

// capacityTTL is how long a measured max_file_store is used. It can change when a server reloads.
const capacityTTL = 30 * time.Second

// capacity holds the configured or measured max_file_store of the server.
type capacity struct {
	configured int64 // set by the operator; 0 to measure it

	// lock guards the fields below. It is held during requests, so it is not a sync.Mutex: a waiter
	// must honor its own deadline, and must not stop the fake clock of testing/synctest.
	lock       *semaphore.Weighted
	reservable int64 // result of the last dry runs
	reserved   int64 // bytes reserved by existing streams, read before those dry runs
	measuredAt time.Time
}

// SetMaxFileStore sets the servers' max_file_store in bytes, instead of measuring it. Call it
// before using the account.
func (a *Account) SetMaxFileStore(bytes int64) { a.capacity.configured = bytes }

// measureMaxFileStore returns the max_file_store of a standalone server, or 0 if it cannot be
// measured. reserved is the number of bytes that existing streams have reserved.
func (a *Account) measureMaxFileStore(ctx context.Context, reserved int64) (int64, error) {
	c := &a.capacity
	if err := c.lock.Acquire(ctx, 1); err != nil {
		return 0, fmt.Errorf("measure storage: %w", err)
	}
	defer c.lock.Release(1)
	// A stream created between reading reserved and the dry runs makes the sum of reserved and
	// reservable bytes too small, so a measurement is reused only while reserved stays the same.
	if time.Since(c.measuredAt) >= capacityTTL || reserved != c.reserved {
		reservable, err := a.reservable(ctx, wire.StreamEvents, c.reservable)
		if err != nil {
			return 0, err
		}
		c.reservable, c.reserved, c.measuredAt = reservable, reserved, time.Now()
	}
	if c.reservable == 0 {
		return 0, nil
	}
	return c.reservable + c.reserved, nil
}

// reservable finds by binary search how many bytes a new stream could reserve, to within 0.1 %. It
// returns 0 if the server does not reveal that. If the previous result still holds, two requests
// suffice. The NATS user must have permission to create the named stream.
func (a *Account) reservable(ctx context.Context, stream string, previous int64) (int64, error) {
	var failure error
	fits := func(bytes int64) bool {
		if failure != nil {
			return true
		}
		ctx, cancel := context.WithTimeout(ctx, a.link.Timeout())
		defer cancel()
		_, err := a.link.MakeStream(ctx, jetstream.StreamConfig{
			Name: stream, Description: "dry run to measure storage", MaxBytes: bytes,
			MaxAge: time.Nanosecond, Duplicates: time.Hour, // both invalid
		})
		if api := server.APIError(err); api != nil {
			return api.ErrorCode != codeNoStorage
		}
		failure = fmt.Errorf("measure storage: %w", err)
		return true
	}
	above := func(bytes int64) int64 { return bytes + bytes/1000 + 1 }
	if previous > 0 && fits(previous) && !fits(above(previous)) {
		return previous, nil
	}
	low, high := int64(1), int64(1)<<56
	if fits(high) {
		return 0, failure
	}
	for high > above(low) {
		if middle := max(int64(math.Sqrt(float64(low)*float64(high))), low+1); fits(middle) {
			low = middle
		} else {
			high = middle
		}
	}
	return low, failure
}

// createStream creates a stream. If the storage's size is known, a stream that needs a byte limit gets
// its share of the storage, instead of the limit in its config.
func (a *Account) createStream(ctx context.Context, config jetstream.StreamConfig) (jetstream.Stream, error) {
	if config.MaxBytes > 0 || reserve.IsCapped(config.Name) {
		storage, reserved, err := a.storagePerReplica(ctx, config)
		if err != nil {
			return nil, err
		}
		if storage > 0 {
			config.MaxBytes = reserve.Share(config.Name, reserve.Available(storage, reserved))
		}
	}
	if config.MaxBytes <= 0 {
		return a.link.MakeStream(ctx, config)
	}
	for {
		stream, err := a.link.MakeStream(ctx, config)
		if err == nil {
			a.link.Log.Info("stream created", "stream", config.Name, "max_bytes", config.MaxBytes)
		}
		if config.MaxBytes /= eventsShrink; !reservationRejected(err) || config.MaxBytes == 0 {
			return stream, err
		}
	}
}

// storagePerReplica returns the smallest known storage limit for one replica of a new stream, or 0
// if none is known, and how much of it the account's streams have reserved.
func (a *Account) storagePerReplica(ctx context.Context, config jetstream.StreamConfig) (storage, reserved int64, err error) {
	var accountLimit int64
	if a.permissions(ctx).Covers(wire.APIInfo) {
		if info, err := a.accountInfo(ctx); err == nil {
			accountLimit, reserved = health.AccountQuota(info, config.Replicas).Limit/int64(config.Replicas), reservedBytes(nil, info)
		}
	}
	if storage = a.capacity.configured; storage == 0 {
		if storage, err = a.reservable(ctx, config.Name, 0); storage > 0 {
			storage += reserved
		}
	}
	if storage == 0 || accountLimit > 0 && accountLimit < storage {
		storage = accountLimit
	}
	return storage, reserved, err
}

// reservationRejected reports whether creating a stream failed because of its max_bytes.
func reservationRejected(err error) bool {
	api := server.APIError(err)
	if api == nil {
		return false
	}
	// All placement failures share one code, so the description has to be checked. Shrinking while
	// a cluster is merely starting up would leave the stream with a tiny limit permanently.
	noSpace := api.ErrorCode == codeNoPeers && strings.Contains(api.Description, "insufficient storage")
	return noSpace || api.ErrorCode == codeNoStorage || api.ErrorCode == codeStreamTooLarge
}
