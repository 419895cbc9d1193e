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

// cleanUp removes what the bench stored.
func (b *run) cleanUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	js, err := jetstream.New(b.conns[0])
	if err != nil {
		return err
	}
	for _, own := range []string{followingStream, wire.BucketStream(followedBucket), wire.BucketStream(ownBucket)} {
		if err := js.DeleteStream(ctx, own); err != nil && !errors.Is(err, jetstream.ErrStreamNotFound) {
			return fmt.Errorf("delete stream %s: %w", own, err)
		}
	}
	s, err := js.Stream(ctx, wire.BucketStream(wire.BucketWanted))
	if err != nil {
		return fmt.Errorf("remove the bench's hives: %w", err)
	}
	events, err := js.Stream(ctx, wire.StreamEvents)
	if err != nil {
		return fmt.Errorf("remove the bench's events: %w", err)
	}
	hives := []string{b.name + "-hot", b.name + "-large"}
	for i := range b.Callers {
		hives = append(hives, b.name+"-"+strconv.Itoa(i))
	}
	for i := range triggerCallers * b.Callers {
		hives = append(hives, b.name+"-t"+strconv.Itoa(i))
	}
	awaitLastEvent(ctx, s, events, hives)
	for _, hive := range hives {
		if err := errors.Join(
			s.Purge(ctx, jetstream.WithPurgeSubject(wire.KeySubject(wire.BucketWanted, hive))),
			s.Purge(ctx, jetstream.WithPurgeSubject(wire.KeySubject(wire.BucketWanted, wire.MemoKey("set", []string{hive}, ">")))),
		); err != nil {
			return fmt.Errorf("remove the bench's hives: %w", err)
		}
	}
	time.Sleep(eventsLag)
	for _, hive := range hives {
		if err := events.Purge(ctx, jetstream.WithPurgeSubject(eventSubject(hive))); err != nil {
			return fmt.Errorf("remove the bench's events: %w", err)
		}
	}
	return b.removeRacks(ctx, js)
}

// eventsLag is the time allowed for messages still in flight, which awaitLastEvent cannot see.
const eventsLag = 200 * time.Millisecond

func eventSubject(hive string) string {
	return wire.EventSubject(wire.EventKind(wire.EventHiveDeclared), hive)
}

// awaitLastEvent waits until the newest change of the hives has reached the event stream. The server
// copies changes in order, so no event of theirs can arrive after the purge. It gives up after 10 s,
// or if the streams cannot be read, because the cleanup must go on.
func awaitLastEvent(ctx context.Context, wanted, events jetstream.Stream, hives []string) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	var newest uint64
	var subject string
	for _, hive := range hives {
		m, err := wanted.GetLastMsgForSubject(ctx, wire.KeySubject(wire.BucketWanted, hive))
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
		var stream string
		var revision uint64
		if _, err := fmt.Sscan(m.Header.Get(wire.HeaderStreamSource), &stream, &revision); err != nil || revision >= newest {
			return
		}
	}
}
