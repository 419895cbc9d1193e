package kv

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/server"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// The events stream goes by numbers: it takes the revision behind the last one that it took. So a bucket that was restored, made
// anew, or lost its last seconds would go through numbers that count as read, and what is written meanwhile would be no event.
// Whoever writes to such a bucket first brings it behind the last number that was read, by revisions that are no events, and
// writes again what others have written in between.

// lineup is whether a bucket's next revision is one that the events stream takes.
type lineup struct {
	doubts  atomic.Uint64 // counts the reasons to look
	fine    atomic.Uint64 // for which of them, and on which link, it was found to be
	written atomic.Bool   // by this process
	refused atomic.Pointer[refusal]
	read    uint64 // how far the events were before the last look at the bucket; follow's alone

	mu      sync.Mutex
	settled chan struct{} // closed when it is found to be; nil when nobody looks
	reason  uint64        // what it is looked at for
	since   time.Time     // when that came up
	trouble string        // what is wrong, for an operator; "" when nothing is known to be
}

// refusal is the last write that was refused: the key was not at a revision.
type refusal struct {
	key     string
	follows uint64
}

const (
	// doubtPatience is how long a write waits until it is known whether it will be an event. Then it is made, and looked after.
	doubtPatience = time.Second

	// goneAgain is between two looks at a bucket that seems to have gone back: a new leader may be a moment behind.
	goneAgain = 100 * time.Millisecond

	fillBatch = 500 // revisions at a time
)

var errDoubt = errors.New("it is not known yet whether the bucket is the one that the events were taken from")

// doubt has the bucket looked at before the next write.
func (k *Bucket) doubt() {
	k.lineup.doubts.Add(1)
	_ = k.inLine()
}

func (k *Bucket) reason() uint64 {
	return k.account.link.Changes.Load()<<32 | k.lineup.doubts.Load()&(1<<32-1)
}

// inLine tells why a revision written now might be no event; nil when it will be one.
func (k *Bucket) inLine() error {
	l := &k.lineup
	if k.spec.EventType == "" || l.fine.Load() == k.reason() {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if r := k.reason(); l.reason != r || l.since.IsZero() {
		l.reason, l.since = r, time.Now()
	}
	if l.settled == nil {
		l.settled = make(chan struct{})
		go k.lineUp()
	}
	switch {
	case l.trouble != "" && time.Since(l.since) > doubtPatience:
		return wire.Errorf(wire.Unavailable, "bucket %s cannot be written to yet: %s", k.spec.Name, l.trouble).With("reason", wire.JetStreamUnavailable)
	case l.trouble == "" && time.Since(l.since) > doubtPatience:
		return nil
	}
	return errDoubt
}

// awaitLine waits until a revision written now will be an event, or that is not to be had.
func (k *Bucket) awaitLine(ctx context.Context) error {
	for {
		err := k.inLine()
		if !errors.Is(err, errDoubt) {
			return err
		}
		k.lineup.mu.Lock()
		settled := k.lineup.settled
		k.lineup.mu.Unlock()
		if settled == nil {
			continue
		}
		select {
		case <-ctx.Done():
			return err
		case <-settled:
		case <-time.After(doubtPatience):
		}
	}
}

// compare notes what a look at the bucket says of it.
func (k *Bucket) compare(old, now *bucketState) {
	l := &k.lineup
	if now.err != nil || now.late || !l.written.Load() {
		return
	}
	if !now.Created.Equal(old.Created) || now.Last < old.Last || now.Last < l.read {
		k.doubt()
	}
	k.taken.saw(now.Last)
	if l.read = k.taken.upTo.Load(); l.read == allTaken {
		l.read = 0
	}
}

// wrote notes what became of a write. Before it a revision was known; a lower number now is one that may count as read.
func (k *Bucket) wrote(key string, follows, known, revision uint64, err error) {
	switch {
	case k.spec.EventType == "":
	case err != nil:
		if _, lost := errors.AsType[*store.Conflict](err); lost {
			k.lineup.refused.Store(&refusal{key, follows})
		}
	case revision <= known:
		k.doubt()
	default:
		k.taken.saw(revision)
	}
}

// found notes the last revision of a key. Who was refused a write over a later one has written to another bucket.
func (k *Bucket) found(key string, revision uint64) {
	if r := k.lineup.refused.Load(); r != nil && r.key == key && k.lineup.refused.CompareAndSwap(r, nil) && revision < r.follows {
		k.doubt()
	}
}

// lineUp looks at the bucket until it is in line.
func (k *Bucket) lineUp() {
	l := &k.lineup
	for {
		reason := k.reason()
		err := k.bringInLine(k.account.link.Closing)
		l.mu.Lock()
		if err == nil {
			l.fine.Store(reason)
			l.trouble = ""
		}
		if err == nil && reason == k.reason() || k.account.link.Closing.Err() != nil {
			close(l.settled)
			l.settled = nil
			l.mu.Unlock()
			return
		}
		l.mu.Unlock()
		if err != nil {
			k.account.link.Log.Debug("cannot tell yet whether events follow on", "bucket", k.spec.Name, "cause", err)
			select {
			case <-k.account.link.Closing.Done():
			case <-time.After(lookTrouble / 5):
			}
		}
	}
}

// outOfLine says what is wrong, for an operator; "" when nothing is known to be.
func (k *Bucket) outOfLine() string {
	if k.taken.awaited() {
		return "another bucket has taken the place of the one that events were taken from; the server takes its revisions, from the first on, within 20 s"
	}
	k.lineup.mu.Lock()
	defer k.lineup.mu.Unlock()
	return k.lineup.trouble
}

func (k *Bucket) tell(trouble string) {
	k.lineup.mu.Lock()
	defer k.lineup.mu.Unlock()
	k.lineup.trouble = trouble
}

// bringInLine finds out how the bucket stands to the events, and sees to it that what is written next becomes one.
func (k *Bucket) bringInLine(ctx context.Context) error {
	read, err := k.lastRead(ctx)
	if err != nil || read.nobody {
		return err
	}
	var now server.Position
	for last := true; ; last = false {
		known := max(read.revision, k.taken.last.Load())
		if now, err = k.position(ctx); err != nil {
			return err
		}
		if read.heals && read.revision > 0 && now.Created.After(read.stored) {
			k.taken.begin(read.revision, now.State.LastSeq)
			k.account.link.Log.Warn("bucket is another than the one that events were taken from; the server will take its revisions from the first on",
				"bucket", k.spec.Name, "last", now.State.LastSeq, "read", read.revision)
			return nil
		}
		if now.State.LastSeq >= known {
			break
		}
		if last {
			time.Sleep(goneAgain)
			continue
		}
		k.account.link.Log.Warn("bucket has gone back behind what events were taken of; bringing it forward",
			"bucket", k.spec.Name, "last", now.State.LastSeq, "read", known)
		err := k.fill(ctx, now.State.LastSeq, known)
		if api := server.APIError(err); api != nil && (api.ErrorCode == server.CodeNoTTL || api.ErrorCode == server.CodeNoBatches) {
			k.account.link.Log.Error("bucket cannot be brought forward; up to there changes are no events", "bucket", k.spec.Name, "to", known, "cause", err)
			return nil // it was made by hand, and /readyz names the settings that it lacks
		}
		if err != nil {
			return err
		}
		k.account.link.Log.Info("bucket brought forward", "bucket", k.spec.Name, "to", known)
		break
	}
	if read.revision == 0 || !read.exact {
		return nil
	}
	return k.writeAgain(ctx, read)
}

// lastRead is what the events stream has last read of a bucket.
type lastRead struct {
	lastEvent
	exact  bool // it is known which event that was
	heals  bool // the server notices itself when a bucket was made anew
	nobody bool // there is no events stream, or it does not take the bucket
}

func (k *Bucket) lastRead(ctx context.Context) (r lastRead, err error) {
	var p eventsPosition
	if err := k.account.link.Ask(ctx, wire.APIStreamInfo(wire.StreamEvents), nil, &p); err != nil {
		return r, err
	}
	if p.Error != nil && p.Error.ErrorCode == server.CodeStreamNotFound || p.Error == nil && !p.takes(k.stream) {
		return lastRead{nobody: true}, nil
	}
	if p.Error != nil {
		return r, p.Error
	}
	s := k.account.Stream(spec.Events)
	if !s.askMayRead(ctx) {
		return r, errors.New("the server has not said whether events may be read")
	}
	if s.mayRead.Load() {
		ctx, cancel := context.WithTimeout(ctx, k.account.link.Timeout())
		defer cancel()
		ask := lastEventOf(k)
		e, ok := readLastEvent(k.account.link.NC.RequestWithContext(ctx, ask.Subject, ask.Data))
		if !ok {
			return r, errors.New("the last event cannot be read")
		}
		r.lastEvent, r.exact = e, e.revision > 0
	}
	r.heals = p.tells()
	if source, ok := p.source(k.stream); ok && !r.exact {
		r.revision, r.stored = source.Seq, p.State.LastTime // at the latest
	}
	return r, nil
}

// position asks the bucket's leader where it is.
func (k *Bucket) position(ctx context.Context) (p server.Position, err error) {
	if err := k.account.link.Ask(ctx, wire.APIStreamInfo(k.stream), nil, &p); err != nil {
		return p, err
	}
	if p.Error != nil {
		return p, p.Error
	}
	return p, k.led()
}

// fill brings the bucket's end from one revision to another, with what is gone a second later.
func (k *Bucket) fill(ctx context.Context, from, to uint64) error {
	subject := wire.KeySubject(k.spec.Name, wire.KeyGap)
	for from < to {
		k.tell(fmt.Sprintf("it is at revision %d, and events were taken up to %d; it is being brought there, or what is written would be no event", from, to))
		msgs := make([]*nats.Msg, min(to-from, fillBatch))
		for i := range msgs {
			msgs[i] = &nats.Msg{Subject: subject, Header: nats.Header{jetstream.MsgTTLHeader: {time.Second.String()}}}
		}
		last, err := k.publish(ctx, msgs)
		if err != nil {
			return fmt.Errorf("bring bucket forward: %w", err)
		}
		from = last
		k.taken.saw(last)
	}
	return nil
}
