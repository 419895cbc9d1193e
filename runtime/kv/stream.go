package kv

import (
	"context"
	"errors"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/internal/events"
	"muster/runtime/link"
	"muster/runtime/server"
	"muster/runtime/spec"
	"muster/wire"
)

// Stream is this process's handle on one of Muster's streams other than KV buckets. Those are the
// events stream and the queues of triggers. Stream polls the stream's info to check that the stream
// exists and is usable. Unexpected settings are logged, but never changed.
//
// A missing stream is created, even if it existed before. Unlike an empty bucket, an empty queue
// does not misrepresent any state, and the events stream refills from its source buckets.
type Stream struct {
	account *Account
	spec    spec.StreamSpec
	state   *link.Poller[streamState] // result of the latest poll
	tracker *events.Tracker           // tracks how far each source bucket has been copied; idle if there are none
}

// streamState is the result of one poll. It is immutable once published.
type streamState struct {
	condition                        // err, which is nil if the stream is usable, and any unexpected settings
	created      time.Time           // zero until the stream has been found
	sources      events.SourceStatus // as of the last successful poll
	inconclusive bool                // the poll timed out, but the stream still counts as usable
	messages     uint64

	clustered bool // the stream has other replicas that could become its leader
}

// Intervals between polls of a healthy stream.
const (
	streamPollInterval      = time.Second
	streamPollIntervalQuiet = 5 * time.Second // for a hosted function with little work
)

func newStream(a *Account, spec spec.StreamSpec) *Stream {
	s := &Stream{account: a, spec: spec, state: link.NewPoller(&streamState{condition: condition{err: server.NotConnected()}})}
	s.tracker = events.NewTracker(a.link, spec, a.eventSource, s.Poll)
	return s
}

// Made returns the creation time of the stream, or zero if it has not been polled successfully.
func (s *Stream) Made() time.Time { return s.state.Load().created }

// Poll triggers an immediate poll of the stream. It does not wait for the result.
func (s *Stream) Poll() { s.state.Poll() }

// Usable returns nil if the stream can be used, and otherwise the reason why it cannot.
func (s *Stream) Usable() error {
	if err := s.state.Load().err; err != nil {
		return err
	}
	return nil
}

// Messages returns the number of messages in the stream at the latest poll, or 0 if that poll
// failed.
func (s *Stream) Messages() uint64 { return s.state.Load().messages }

// monitor polls the stream until the connection closes.
func (s *Stream) monitor() {
	s.state.Run(s.account.link.Closing, s.poll, func(old, current *streamState) time.Duration {
		s.account.logChange("stream", s.spec.Name, old.condition, current.condition)
		// If sources stay stalled and the stream has other replicas, Supervise makes its leader
		// step down.
		sourcesRunning := s.tracker.Supervise(current.sources, current.err == nil && current.clustered)
		switch {
		case current.err != nil && current.err.Details["reason"] == wire.PermissionDenied:
			return 5 * time.Second
		case current.err != nil || !sourcesRunning:
			return pollIntervalFailing
		case s.account.link.Placement().Quiet && !current.inconclusive:
			return streamPollIntervalQuiet
		}
		return streamPollInterval
	})
}

// poll requests the stream's info and returns the stream's new state. It creates a missing stream.
func (s *Stream) poll(ctx context.Context, old *streamState) *streamState {
	ctx, cancel := context.WithTimeout(ctx, 4*s.account.link.Timeout())
	defer cancel()
	state := &streamState{condition: condition{mismatches: old.mismatches}, created: old.created, sources: old.sources}
	if !s.account.link.NC.IsConnected() {
		state.err = server.NotConnected()
		return state
	}
	start := time.Now()
	want := streamConfig(s.spec, s.account.replicas)
	got, err := s.account.link.JS.Stream(ctx, s.spec.Name)
	if errors.Is(err, jetstream.ErrStreamNotFound) && s.account.link.Custom {
		s.tracker.Reset()
		state.err = wire.Errorf(wire.Unavailable, "stream %s is missing: %s", s.spec.Name, link.AwaitsRegistry).With("reason", wire.BucketMissing)
		return state
	}
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		recreating := !old.created.IsZero()
		if recreating {
			s.account.link.AwaitRemoval() // the server may still be deleting the old stream's files
		}
		// While the stream exists, writers wait for it to copy a key's old revisions before they
		// push them out of the bucket's history. Reset stops that waiting, so it must come after
		// AwaitRemoval: otherwise revisions could be lost while the old files are being deleted.
		s.tracker.Reset()
		if bucket := s.ensureSources(ctx, !recreating); bucket != "" {
			state.err = wire.Errorf(wire.Unavailable, "stream %s and its source bucket %s are both missing; the stream will be recreated once the bucket exists",
				s.spec.Name, bucket).With("reason", wire.BucketMissing)
			return state
		}
		if recreating {
			s.account.link.Log.Warn("stream is missing; recreating it", "stream", s.spec.Name)
		}
		got, err = s.account.createStream(ctx, want)
		if errors.Is(err, jetstream.ErrStreamNameAlreadyInUse) { // another process created it concurrently
			got, err = s.account.link.JS.Stream(ctx, s.spec.Name)
		}
		if err != nil && s.account.link.DeniedPublish(wire.APIStreamCreate(s.spec.Name), start) {
			state.err = wire.Errorf(wire.Unavailable, "stream %s is missing, and this process is not permitted to create it", s.spec.Name).
				With("reason", wire.PermissionDenied).Because(err)
			return state
		}
	}
	switch {
	case err == nil:
	// Keep a usable stream usable after the first timeout, which does not prove an outage, and
	// after further ones while NATS is replying but slowly (Delay > 0).
	case errors.Is(err, context.DeadlineExceeded) && old.err == nil && (!old.inconclusive || s.account.link.Delay() > 0):
		state.inconclusive = true
		return state
	case !s.account.link.NC.IsConnected():
		state.err = server.NotConnected().Because(err)
		return state
	case s.account.link.DeniedPublish(wire.APIStreamInfo(s.spec.Name), start):
		state.err = wire.Errorf(wire.Unavailable, "this process is not permitted to get the info of stream %s", s.spec.Name).
			With("reason", wire.PermissionDenied).Because(err)
		return state
	default:
		if wireErr, ok := errors.AsType[*wire.Error](err); ok {
			state.err = wireErr
			return state
		}
		state.err = server.AsUnavailable("stream "+s.spec.Name, err) // an Unavailable error that quotes JetStream
		// If another stream has these subjects, name that stream in the error.
		if api := server.APIError(err); api != nil && api.ErrorCode == server.CodeOverlap {
			if overlap, err := s.account.link.Captures(ctx, want.Subjects); err == nil && overlap != "" {
				state.err.Message = overlap
			}
		}
		return state
	}
	info := got.CachedInfo()
	if state.err = server.CheckLeaderVersion(info.Config); state.err == nil { // an error if the server is too old
		state.mismatches = describeDifferences(s.spec.Name, streamDifferences(want, info.Config))
	}
	state.created, state.messages = info.Created, info.State.Msgs
	state.clustered = info.Cluster != nil && len(info.Cluster.Replicas) > 0
	state.sources = s.tracker.AfterPoll(ctx, info)
	return state
}

// ensureSources checks that the stream's source buckets exist before the stream is created, because
// NATS retries a missing source at growing intervals of up to two minutes. It checks all sources,
// even the buckets of functions that run in other processes or have not started yet.
//
// If create is true, it tries to create missing buckets and returns "". The caller passes false if
// the stream existed before. Its buckets then existed too, and an empty replacement would hide the
// loss of their data, so ensureSources returns the name of the first missing bucket instead.
func (s *Stream) ensureSources(ctx context.Context, create bool) (missing string) {
	timeout := func() (context.Context, context.CancelFunc) { // short: a request without permission gets no reply
		return context.WithTimeout(ctx, s.account.link.Timeout()/2)
	}
	for _, bucket := range s.spec.Sources {
		infoCtx, cancel := timeout()
		_, err := s.account.link.JS.Stream(infoCtx, wire.BucketStream(bucket.Name))
		cancel()
		switch {
		case err == nil:
		case create: // also after a timeout: creating an existing stream changes nothing
			createCtx, cancel := timeout()
			if _, err := s.account.createStream(createCtx, bucketConfig(bucket, s.account.replicas)); err != nil {
				s.account.link.Log.Debug("cannot create source bucket of the events stream", "bucket", bucket.Name, "cause", err)
			}
			cancel()
		case errors.Is(err, jetstream.ErrStreamNotFound):
			return bucket.Name
		}
	}
	return ""
}

// Check returns the stream's entry for the /readyz endpoint.
func (s *Stream) Check() spec.Check { return s.state.Load().check("stream " + s.spec.Name) }

// Followed returns the /readyz entry that reports whether the stream is sourcing a bucket's revisions.
func (s *Stream) Followed(b spec.BucketSpec) spec.Check {
	problem := s.tracker.Problem(s.state.Load().sources, b.Name)
	return spec.Check{Name: "events of " + b.Name, Detail: problem, OK: problem == ""}
}

// Taken returns the sequence up to which the events stream has copied the bucket's revisions, and an
// era that changes whenever that sequence is reset. It implements [store.Followed], through which
// the store delays writes that would overwrite a revision before it has been copied.
func (k *Bucket) Taken() (revision, era uint64) { return k.events.Progress() }

// LookTaken starts a refresh of the result of [Bucket.Taken] and returns a channel that is closed when
// the refresh has ended. urgent means that a write is waiting. It implements [store.Followed].
func (k *Bucket) LookTaken(urgent bool) <-chan struct{} { return k.events.RefreshProgress(urgent) }
