package kv

import (
	"context"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/health"
	"muster/runtime/server"
	"muster/wire"
)

// NATS reports max_file_store only to the system account. But a standalone server checks whether it
// can reserve a new stream's max_bytes before it validates the rest of the config, so creating an
// invalid stream is a dry run of the reservation. A cluster validates first; there the operator
// has to state the limit.

// The byte limit of a new events stream.
const (
	eventsShare    = 4       // it takes at most 1/eventsShare of the storage
	eventsMaxBytes = 2 << 30 // JetStream reserves the limit, also where a backup is restored

	// eventsDefaultBytes applies when the storage size is unknown. It is well away from the usual
	// values of max_file_store: a stream that reserves everything blocks all new streams.
	eventsDefaultBytes = 600 << 20

	// eventsShrink divides a limit that JetStream refuses. Small steps would end just below the
	// storage size, and leave nothing for records.
	eventsShrink = 100
)

const (
	codeNoPeers        jetstream.ErrorCode = 10005 // also when no server of a cluster has room
	codeNoStorage      jetstream.ErrorCode = 10047
	codeStreamTooLarge jetstream.ErrorCode = 10122 // for the account's limit on one stream
)

// capacityTTL is how long a measured max_file_store is used. It can change when a server reloads.
const capacityTTL = 30 * time.Second

// capacity is what is known about the server's max_file_store.
type capacity struct {
	configured int64 // by the operator; 0 to measure it

	mu         requestLock
	reservable int64 // result of the last dry runs
	reserved   int64 // by streams, as read before those dry runs
	at         time.Time
}

// SetMaxFileStore states the servers' max_file_store in bytes. Call it before using the account.
func (a *Account) SetMaxFileStore(bytes int64) { a.capacity.configured = bytes }

// measureMaxFileStore returns the max_file_store of a standalone server on which streams have
// reserved so many bytes, or 0 if it cannot be measured.
func (a *Account) measureMaxFileStore(ctx context.Context, reserved int64) (int64, error) {
	c := &a.capacity
	if err := c.mu.lock(ctx); err != nil {
		return 0, fmt.Errorf("measure storage: %w", err)
	}
	defer c.mu.unlock()
	// A stream created between reading reserved and the dry runs makes their sum too small, so the
	// result is used again only while reserved stays the same.
	if time.Since(c.at) >= capacityTTL || reserved != c.reserved {
		reservable, err := a.reservable(ctx, c.reservable)
		if err != nil {
			return 0, err
		}
		c.reservable, c.reserved, c.at = reservable, reserved, time.Now()
	}
	if c.reservable == 0 {
		return 0, nil
	}
	return c.reservable + c.reserved, nil
}

// reservable finds how many bytes a new stream could reserve, to within 0.1 %, or 0 if the server
// does not tell. If the previous result still holds, that takes two requests.
func (a *Account) reservable(ctx context.Context, previous int64) (int64, error) {
	var failure error
	fits := func(bytes int64) bool {
		if failure != nil {
			return true
		}
		ctx, cancel := context.WithTimeout(ctx, a.link.Timeout())
		defer cancel()
		_, err := a.link.MakeStream(ctx, jetstream.StreamConfig{
			Name: wire.StreamEvents, Description: "dry run to measure storage", MaxBytes: bytes,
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

// createStream creates one of the product's streams, fitting its byte limit, if it has one, to the
// available storage.
func (a *Account) createStream(ctx context.Context, config jetstream.StreamConfig) (jetstream.Stream, error) {
	if config.MaxBytes <= 0 {
		return a.link.MakeStream(ctx, config)
	}
	room, err := a.roomPerCopy(ctx, config.Replicas)
	if err != nil {
		return nil, err
	}
	if room > 0 {
		config.MaxBytes = min(max(room/eventsShare, 1), eventsMaxBytes)
	}
	for {
		stream, err := a.link.MakeStream(ctx, config)
		if err == nil {
			a.link.Log.Info("stream created", "stream", config.Name, "max_bytes", config.MaxBytes)
		}
		if config.MaxBytes /= eventsShrink; !refusesReservation(err) || config.MaxBytes == 0 {
			return stream, err
		}
	}
}

// roomPerCopy is the smallest known storage limit for one copy of a new stream, or 0 if none is known.
func (a *Account) roomPerCopy(ctx context.Context, copies int) (int64, error) {
	room, err := a.reservable(ctx, 0) // includes the account's limit
	if err != nil {
		return 0, err
	}
	if room == 0 && a.permissions(ctx).Covers(wire.APIInfo) {
		if info, err := a.accountInfo(ctx); err == nil {
			room = health.AccountQuota(info, copies).Limit / int64(copies)
		}
	}
	if configured := a.capacity.configured; configured > 0 && (room == 0 || configured < room) {
		room = configured
	}
	return room, nil
}

// refusesReservation reports whether creating a stream failed because of its max_bytes.
func refusesReservation(err error) bool {
	api := server.APIError(err)
	if api == nil {
		return false
	}
	// Placement failures share one code. Shrinking while a cluster merely starts up would leave a
	// tiny limit for good, so the text has to decide.
	noRoom := api.ErrorCode == codeNoPeers && strings.Contains(api.Description, "insufficient storage")
	return noRoom || api.ErrorCode == codeNoStorage || api.ErrorCode == codeStreamTooLarge
}
