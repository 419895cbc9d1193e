package bench

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/wire"
)

// cleanUp removes the benchmark's own buckets and stream. It also purges what the benchmark wrote
// to Muster's buckets and streams: its hives and racks, the idempotency records of its requests,
// and its hives' events.
func (b *benchmark) cleanUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	for _, name := range []string{sourcingStream, wire.BucketStream(sourcedBucket), wire.BucketStream(plainBucket)} {
		if err := b.js.DeleteStream(ctx, name); err != nil && !errors.Is(err, jetstream.ErrStreamNotFound) {
			return fmt.Errorf("delete stream %s: %w", name, err)
		}
	}
	declarations, err := b.js.Stream(ctx, wire.BucketStream(wire.BucketWanted))
	if err != nil {
		return fmt.Errorf("remove the benchmark's hives: %w", err)
	}
	events, err := b.js.Stream(ctx, wire.StreamEvents)
	if err != nil {
		return fmt.Errorf("remove the benchmark's events: %w", err)
	}
	// These hive names must match the ones that benchmark.workloads and eventWaiter.trigger write
	// to.
	hives := []string{b.prefix + "-hot", b.prefix + "-large"}
	for i := range b.Callers {
		hives = append(hives, b.prefix+"-"+strconv.Itoa(i))
	}
	for i := range triggerCallers * b.Callers { // the hives of the trigger workload
		hives = append(hives, b.prefix+"-t"+strconv.Itoa(i))
	}
	// BucketWanted holds the declarations and their idempotency records. The events stream sources
	// that bucket, and so gets one event for each change to a declaration.
	awaitLastEvent(ctx, declarations, events, hives)
	for _, hive := range hives {
		if err := errors.Join(
			declarations.Purge(ctx, jetstream.WithPurgeSubject(wire.KeySubject(wire.BucketWanted, hive))),
			declarations.Purge(ctx, jetstream.WithPurgeSubject(wire.KeySubject(wire.BucketWanted, wire.IdempotencyKey("set", []string{hive}, ">")))),
		); err != nil {
			return fmt.Errorf("remove the benchmark's hives: %w", err)
		}
	}
	time.Sleep(eventsLag)
	for _, hive := range hives {
		if err := events.Purge(ctx, jetstream.WithPurgeSubject(eventSubject(hive))); err != nil {
			return fmt.Errorf("remove the benchmark's events: %w", err)
		}
	}
	return b.removeRacks(ctx)
}

// eventsLag is the time allowed for events that are still being copied to the events stream
// although awaitLastEvent has returned.
const eventsLag = 200 * time.Millisecond

// eventSubject returns the subject of the events for changes to hive's declaration.
func eventSubject(hive string) string {
	return wire.EventSubject(wire.EventKind(wire.EventHiveDeclared), hive)
}

// awaitLastEvent waits until the latest change to any of the hives has been copied from the
// declarations stream to the events stream. The server copies changes in order, so the events of
// all earlier changes have then arrived too, and none can appear after cleanUp has purged the
// events. awaitLastEvent gives up after 10 s, or if the streams cannot be read, because the cleanup
// must continue.
func awaitLastEvent(ctx context.Context, declarations, events jetstream.Stream, hives []string) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	var newest uint64
	var subject string
	for _, hive := range hives {
		m, err := declarations.GetLastMsgForSubject(ctx, wire.KeySubject(wire.BucketWanted, hive))
		if err == nil && m.Sequence > newest {
			newest, subject = m.Sequence, eventSubject(hive)
		}
	}
	for ; newest > 0 && ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
		m, err := events.GetLastMsgForSubject(ctx, subject)
		if errors.Is(err, jetstream.ErrMsgNotFound) {
			continue
		}
		if err != nil {
			return
		}
		// The source header holds the name of the source stream and the message's sequence there.
		var stream string
		var revision uint64
		if _, err := fmt.Sscan(m.Header.Get(wire.HeaderStreamSource), &stream, &revision); err != nil || revision >= newest {
			return
		}
	}
}
