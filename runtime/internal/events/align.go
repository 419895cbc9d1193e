package events

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/ctxtime"
	"muster/runtime/server"
	"muster/wire"
)

// The events stream copies a bucket by sequence: it always waits for the sequence after the last
// one that it copied. A bucket that was restored, was recreated or lost its newest revisions reuses
// sequences that count as copied, so writes with those sequences would never become events.
//
// A bucket is aligned if its next write gets a sequence that has not been copied. Each process that
// writes to the bucket verifies this after each reconnect, and whenever the bucket's last sequence
// appears to have decreased. If necessary, the process pads the bucket with filler messages, and
// then rewrites the keys whose writes produced no event.

// alignment records whether a bucket is known to be aligned. Each reason to verify it again starts
// a new generation (see Source.generation).
type alignment struct {
	invalidations atomic.Uint64 // how often the bucket's last sequence appeared to have decreased
	verified      atomic.Uint64 // the last generation in which the bucket was found to be aligned

	mu           sync.Mutex
	done         chan struct{} // closed when verifyLoop ends; nil while it is not running
	pending      uint64        // the generation that is being verified
	pendingSince time.Time     // when that generation was first noticed
	problem      string        // for operators: why the bucket is misaligned; empty unless it is being padded
}

const (
	// maxVerifyWait is how long writes wait for a verification that has found no problem so far. After
	// that they proceed, and are rewritten later if they turn out to have produced no event.
	maxVerifyWait = time.Second

	verifyRetryDelay = 50 * time.Millisecond

	// recheckDelay is the pause before a bucket whose last sequence is too low is queried a second
	// time. A newly elected leader may briefly be behind.
	recheckDelay = 100 * time.Millisecond

	padBatchSize = 500 // filler messages per atomic batch

	sourceIdentityField = 5 // index of the bucket's identity among the fields of Nats-Stream-Source
)

var errUnverified = errors.New("the bucket's sequence has not been verified against the events stream yet")

// invalidateAlignment starts a new generation and its verification.
func (s *Source) invalidateAlignment() {
	s.align.invalidations.Add(1)
	_ = s.CheckAligned()
}

// generation returns a number that changes with each connect, disconnect and invalidation.
func (s *Source) generation() uint64 {
	return s.link.Changes.Load()<<32 | s.align.invalidations.Load()&(1<<32-1)
}

// CheckAligned returns nil if a write may proceed: the bucket produces no events, is verified, or
// has been under verification for maxVerifyWait with no problem found. While the bucket is
// unverified, it starts a background verification if none is running. Its error is errUnverified,
// on which the caller should wait and call again, or a [*wire.Error], which fails the write, if the
// bucket is still being padded after maxVerifyWait. It does not block.
func (s *Source) CheckAligned() error {
	a := &s.align
	if s.spec.EventType == "" || a.verified.Load() == s.generation() {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if generation := s.generation(); a.pending != generation || a.pendingSince.IsZero() {
		a.pending, a.pendingSince = generation, time.Now()
	}
	if a.done == nil {
		a.done = make(chan struct{})
		go s.verifyLoop()
	}
	switch {
	case time.Since(a.pendingSince) <= maxVerifyWait:
		return errUnverified
	case a.problem != "":
		return wire.Errorf(wire.Unavailable, "bucket %s cannot be written to yet: %s", s.spec.Name, a.problem).With("reason", wire.JetStreamUnavailable)
	}
	return nil
}

// AwaitAligned is the blocking form of CheckAligned. It waits while the result is errUnverified,
// and returns that error only if ctx is done.
func (s *Source) AwaitAligned(ctx context.Context) error {
	for {
		err := s.CheckAligned()
		if !errors.Is(err, errUnverified) {
			return err
		}
		s.align.mu.Lock()
		done := s.align.done
		s.align.mu.Unlock()
		if done == nil {
			continue
		}
		select {
		case <-ctx.Done():
			return err
		case <-done:
		case <-time.After(maxVerifyWait):
		}
	}
}

// verifyLoop calls ensureAligned until it has succeeded for the current generation, or until the
// connection closes.
func (s *Source) verifyLoop() {
	a, closing := &s.align, s.link.Closing
	for {
		generation := s.generation()
		err := s.ensureAligned(closing)
		a.mu.Lock()
		if err == nil {
			a.verified.Store(generation)
			a.problem = ""
		}
		if err == nil && generation == s.generation() || closing.Err() != nil {
			close(a.done)
			a.done = nil
			a.mu.Unlock()
			return
		}
		a.mu.Unlock()
		if err != nil {
			s.link.Log.Debug("cannot verify bucket sequence against the events stream; retrying", "bucket", s.spec.Name, "cause", err)
			ctxtime.Sleep(closing, verifyRetryDelay)
		}
	}
}

// alignmentProblem describes for an operator why the bucket's writes do not become events at the
// moment. It returns "" if no problem is known.
func (s *Source) alignmentProblem() string {
	if s.progress.awaitingRestart() {
		return "the bucket was recreated; the server will copy it to the events stream from its first revision in about 20 s"
	}
	s.align.mu.Lock()
	defer s.align.mu.Unlock()
	return s.align.problem
}

// ensureAligned compares the bucket's last sequence with the last one that was copied, and pads the
// bucket if it is behind. It returns nil without padding if the server will copy a recreated bucket
// from the start, or if the bucket's settings do not allow padding.
func (s *Source) ensureAligned(ctx context.Context) error {
	copied, err := s.readCopyState(ctx)
	if err != nil || !copied.sourced {
		return err
	}
	for firstTry := true; ; firstTry = false {
		// s.LastSeq is the highest sequence that this process has seen in the bucket.
		target := max(copied.revision, s.LastSeq())
		position, err := s.readPosition(ctx)
		if err != nil {
			return err
		}
		last := position.State.LastSeq
		if copied.serverRestarts && copied.revision > 0 && position.Created.After(copied.stored) {
			s.progress.bucketRecreated(copied.revision, last)
			s.link.Log.Warn("bucket was recreated; the server will copy it to the events stream from its first revision",
				"bucket", s.spec.Name, "last", last, "read", copied.revision)
			return nil
		}
		if last >= target {
			break
		}
		if firstTry {
			time.Sleep(recheckDelay)
			continue
		}
		s.link.Log.Warn("bucket sequence is behind the events stream; advancing it",
			"bucket", s.spec.Name, "last", last, "read", target)
		err = s.pad(ctx, last, target)
		if api := server.APIError(err); api != nil && (api.ErrorCode == server.CodeNoTTL || api.ErrorCode == server.CodeNoBatches) {
			s.link.Log.Error("cannot advance bucket sequence; changes produce no events until it catches up", "bucket", s.spec.Name, "to", target, "cause", err)
			return nil // the bucket was created by hand; /readyz lists the settings that it lacks
		}
		if err != nil {
			return err
		}
		s.link.Log.Info("bucket sequence advanced", "bucket", s.spec.Name, "to", target)
		break
	}
	if !copied.exact {
		return nil
	}
	return s.replaySkipped(ctx, copied.lastEvent) // rewrites the keys whose writes produced no event
}

// copyState describes how far the events stream has copied a bucket.
type copyState struct {
	lastEvent           // the newest copied event: its sequence in the bucket (revision), and when it was stored
	sourced        bool // the events stream exists and has the bucket as a source
	exact          bool // lastEvent was read from the stream; otherwise it is estimated from stream info
	serverRestarts bool // the server detects a recreated bucket itself and copies it from the start
}

// readCopyState queries the events stream. It reads the bucket's last event if the NATS user has
// permission, and otherwise relies on the stream's info.
func (s *Source) readCopyState(ctx context.Context) (c copyState, err error) {
	var info streamInfo
	if err := s.link.Ask(ctx, wire.APIStreamInfo(s.spec.EventStream().Name), nil, &info); err != nil {
		return c, err
	}
	if info.Error != nil && info.Error.ErrorCode != server.CodeStreamNotFound {
		return c, info.Error
	}
	if info.Error != nil || findSource(info.Config.Sources, s.stream) == nil {
		return c, nil
	}
	t := s.tracker()
	if !t.checkReadPermission(ctx) {
		return c, errors.New("check permission to read events: no reply from the server")
	}
	if t.canRead.Load() { // the NATS user may read messages from the events stream
		ctx, cancel := context.WithTimeout(ctx, s.link.Timeout())
		defer cancel()
		if c.lastEvent, err = s.readLastEvent(ctx); err != nil {
			return c, err
		}
	}
	c.sourced, c.exact, c.serverRestarts = true, c.revision > 0, info.level() >= levelSourceSeq
	// The server recognizes a recreated bucket by the identity in the last event. Events that
	// `muster server --restore` stored have none, so that copying continues where the backup ended.
	if c.exact && len(strings.Fields(c.header.Get(wire.HeaderStreamSource))) <= sourceIdentityField {
		c.serverRestarts = false
	}
	if source := findSource(info.Sources, s.stream); source != nil && !c.exact {
		c.revision, c.stored = source.Seq, info.State.LastTime // an upper bound for the event's time
	}
	return c, nil
}

// readPosition requests the end of the bucket's stream from its leader.
func (s *Source) readPosition(ctx context.Context) (p server.Position, err error) {
	if err := s.link.Ask(ctx, wire.APIStreamInfo(s.stream), nil, &p); err != nil {
		return p, err
	}
	if p.Error != nil {
		return p, p.Error
	}
	return p, s.bucket.CheckLeader()
}

// pad advances the bucket's last sequence from last to at least target. It publishes empty filler
// messages, which expire after a second and do not become events.
func (s *Source) pad(ctx context.Context, last, target uint64) (err error) {
	subject := wire.KeySubject(s.spec.Name, wire.KeyGap)
	for last < target {
		s.align.mu.Lock()
		s.align.problem = fmt.Sprintf("the bucket is at revision %d, but the events stream has copied up to %d; its sequence is being advanced so that new writes produce events", last, target)
		s.align.mu.Unlock()
		msgs := make([]*nats.Msg, min(target-last, padBatchSize))
		for i := range msgs {
			msgs[i] = &nats.Msg{Subject: subject, Header: nats.Header{jetstream.MsgTTLHeader: {time.Second.String()}}}
		}
		if last, err = s.bucket.Publish(ctx, msgs); err != nil {
			return fmt.Errorf("advance bucket sequence: %w", err)
		}
		s.progress.observe(last)
	}
	return nil
}
