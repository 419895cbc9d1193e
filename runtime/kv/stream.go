package kv

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/link"
	"muster/runtime/server"
	"muster/runtime/spec"
	"muster/wire"
)

// Stream is one of the product's own streams as this process sees it: made if it is absent, never changed if it differs.
// One that vanished is made again: a queue that is empty says nothing wrong, and the events fill up from the buckets.
type Stream struct {
	account *Account
	spec    spec.StreamSpec
	state   *link.Tended[streamState]

	mu     sync.Mutex // of looking how far the events are
	asking bool
	asked  time.Time     // when the last answer came
	urgent bool          // somebody waits for the next look
	wanted chan struct{} // closed when the next look is done; nil when nobody asked for one

	blocked   atomic.Bool // by rollups: the server is too old to take them from a bucket
	mayRead   atomic.Bool // what is in the stream
	readMu    requestLock
	mayReadOn uint64 // the link on which the server was asked whether
}

type streamState struct {
	err      *wire.Error
	differs  []string
	created  time.Time // zero while none was seen
	sources  map[string]jetstream.StreamSourceInfo
	seen     time.Time // when it was last looked at with success
	late     bool
	messages uint64

	clustered bool // another server may lead it
}

// streamCalm is how often a stream is looked at while nothing is wrong.
const streamCalm = time.Second

// sourceSilence is how long a source may show no sign of life. It has a heartbeat a second.
const sourceSilence = 5 * time.Second

// lookPause is between two looks at how far the events are, lookUrgent when somebody's write waits for one. A key that is
// written as fast as it goes, three times a millisecond, must not be held up by the pause.
const (
	lookPause  = 20 * time.Millisecond
	lookUrgent = 2 * time.Millisecond
)

func newStream(a *Account, spec spec.StreamSpec) *Stream {
	return &Stream{account: a, spec: spec, readMu: make(requestLock, 1), state: link.NewTended(&streamState{err: server.NotConnected()})}
}

// Made is when the stream was, as far as is known.
func (s *Stream) Made() time.Time { return s.state.Load().created }

// Look has it looked at now.
func (s *Stream) Look() { s.state.Look() }

// Usable returns why it cannot be used now, nil if it can.
func (s *Stream) Usable() error {
	if err := s.state.Load().err; err != nil {
		return err
	}
	return nil
}

// Messages is how many it has.
func (s *Stream) Messages() uint64 { return s.state.Load().messages }

// follow keeps state true until the link closes.
func (s *Stream) follow() {
	var still stall
	s.state.Tend(s.account.link.Closing, s.inspect, func(old, now *streamState) time.Duration {
		s.account.report("stream", s.spec.Name, found{old.err, old.differs}, found{now.err, now.differs})
		if still.due(now.err != nil || !now.clustered || s.running(now), time.Now()) {
			s.restart(now)
		}
		switch {
		case now.err != nil && now.err.Details["reason"] == wire.PermissionDenied:
			return 5 * time.Second
		case now.err != nil || !s.running(now):
			return lookTrouble
		}
		return streamCalm
	})
}

// inspect looks at the stream, and makes it if there is none.
func (s *Stream) inspect(ctx context.Context, old *streamState) *streamState {
	ctx, cancel := context.WithTimeout(ctx, 4*s.account.link.Timeout())
	defer cancel()
	state := &streamState{created: old.created, differs: old.differs, sources: old.sources, seen: old.seen}
	if !s.account.link.NC.IsConnected() {
		state.err = server.NotConnected()
		return state
	}
	began := time.Now()
	want := streamConfig(s.spec, s.account.replicas)
	got, err := s.account.link.JS.Stream(ctx, s.spec.Name)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		again := !old.created.IsZero()
		if again {
			s.account.link.AwaitRemoval()
		}
		s.taken(nil, began) // not sooner: writers would overwrite meanwhile what the new stream is to take
		if bucket := s.prepareSources(ctx, !again); bucket != "" {
			state.err = wire.Errorf(wire.Unavailable, "stream %s is gone, and so is bucket %s that it takes; it is made again once the bucket is there",
				s.spec.Name, bucket).With("reason", wire.BucketMissing)
			return state
		}
		if again {
			s.account.link.Log.Warn("stream is gone; making it again", "stream", s.spec.Name)
		}
		got, err = s.account.createStream(ctx, want)
		if errors.Is(err, jetstream.ErrStreamNameAlreadyInUse) { // made by another replica at the same time
			got, err = s.account.link.JS.Stream(ctx, s.spec.Name)
		}
		if err != nil && s.account.link.Refused(wire.APIStreamCreate(s.spec.Name), began) {
			state.err = wire.Errorf(wire.Unavailable, "stream %s is missing, and this process may not make it", s.spec.Name).
				With("reason", wire.PermissionDenied).Because(err)
			return state
		}
	}
	switch {
	case err == nil:
	case errors.Is(err, context.DeadlineExceeded) && old.err == nil && (!old.late || s.account.link.Delay() > 0):
		state.late = true
		return state
	case !s.account.link.NC.IsConnected():
		state.err = server.NotConnected().Because(err)
		return state
	case s.account.link.Refused(wire.APIStreamInfo(s.spec.Name), began):
		state.err = wire.Errorf(wire.Unavailable, "this process is not permitted to look at stream %s", s.spec.Name).
			With("reason", wire.PermissionDenied).Because(err)
		return state
	default:
		if old, ok := errors.AsType[*wire.Error](err); ok {
			state.err = old
			return state
		}
		state.err = server.Refuses("stream "+s.spec.Name, err)
		if api := server.APIError(err); api != nil && api.ErrorCode == server.CodeOverlap {
			if taken, err := s.account.link.Captures(ctx, want.Subjects); err == nil && taken != "" {
				state.err.Message = taken
			}
		}
		return state
	}
	info := got.CachedInfo()
	if state.err = server.ServedBy(info.Config); state.err == nil {
		state.differs = told(s.spec.Name, streamDifferences(want, info.Config))
	}
	state.created, state.seen, state.messages = info.Created, time.Now(), info.State.Msgs
	state.clustered = info.Cluster != nil && len(info.Cluster.Replicas) > 0
	if s.spec.Name == wire.StreamEvents {
		s.account.copied.Store(info.Config.Replicas > 1)
	}
	state.sources = map[string]jetstream.StreamSourceInfo{}
	for _, source := range info.Sources {
		state.sources[source.Name] = *source
	}
	if len(s.spec.Sources) > 0 {
		s.askMayRead(ctx)
		<-s.lookTaken(false)
		s.unblock(ctx)
	}
	return state
}

// prepareSources sees to it that the buckets are there that the stream takes its messages from, those of functions that run
// elsewhere or not yet too: a source of a stream that is not there is tried again at growing intervals of up to two minutes.
// When the stream was there before, its buckets were, too, and are not put back empty: the first that is missing is named.
func (s *Stream) prepareSources(ctx context.Context, create bool) (missing string) {
	for _, spec := range s.spec.Sources {
		err := s.lookForSource(ctx, spec)
		switch {
		case err == nil:
		case create: // also when no answer came: to make what is there changes nothing
			s.makeSource(ctx, spec)
		case errors.Is(err, jetstream.ErrStreamNotFound):
			return spec.Name
		}
	}
	return ""
}

func (s *Stream) lookForSource(ctx context.Context, spec spec.BucketSpec) error {
	ctx, cancel := context.WithTimeout(ctx, s.account.link.Timeout()/2) // one that may not be asked for gets no answer
	defer cancel()
	_, err := s.account.link.JS.Stream(ctx, wire.BucketStream(spec.Name))
	return err
}

func (s *Stream) makeSource(ctx context.Context, spec spec.BucketSpec) {
	ctx, cancel := context.WithTimeout(ctx, s.account.link.Timeout()/2)
	defer cancel()
	if _, err := s.account.link.MakeStream(ctx, bucketConfig(spec, s.account.replicas)); err != nil {
		s.account.link.Log.Debug("bucket for the events not made", "bucket", spec.Name, "cause", err)
	}
}

// running tells whether every source of the stream runs.
func (s *Stream) running(state *streamState) bool {
	for _, spec := range s.spec.Sources {
		if sourceProblem(state, spec) != "" {
			return false
		}
	}
	return true
}

// sourceProblem tells why the stream does not take the revisions of a bucket; "" when it does.
func sourceProblem(state *streamState, spec spec.BucketSpec) string {
	source, ok := state.sources[wire.BucketStream(spec.Name)]
	switch {
	case state.seen.IsZero():
		return "not seen yet"
	case !ok:
		return "it is none of its sources"
	case source.Error != nil:
		return "its source is not running: " + source.Error.Description
	case source.Active < 0:
		return "its source is not running yet"
	case source.Active > sourceSilence:
		return fmt.Sprintf("its source has been silent for %v", source.Active.Round(time.Second))
	}
	return ""
}

func (s *Stream) Check() spec.Check {
	state := s.state.Load()
	return ours("stream "+s.spec.Name, state.err, state.differs)
}

// Followed checks that the events follow a bucket.
func (s *Stream) Followed(b spec.BucketSpec) spec.Check {
	c := spec.Check{Name: "events of " + b.Name, Detail: sourceProblem(s.state.Load(), b)}
	if k := s.account.known(b.Name); k != nil && c.Detail == "" {
		c.Detail = k.outOfLine()
	}
	c.OK = c.Detail == ""
	return c
}

// lookTaken brings up to date how far the events are, by a look that begins behind the call. One is under way at a time.
func (s *Stream) lookTaken(urgent bool) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.wanted == nil {
		s.wanted = make(chan struct{})
	}
	done := s.wanted
	s.urgent = s.urgent || urgent
	s.askSoon()
	return done
}

// askSoon asks how far the events are when it is time, if anybody wants to know. s.mu is held.
func (s *Stream) askSoon() {
	if s.asking || s.wanted == nil {
		return
	}
	pause := lookPause
	if s.urgent {
		pause = lookUrgent
	}
	if wait := time.Until(s.asked.Add(pause)); wait > 0 {
		time.AfterFunc(wait, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.askSoon()
		})
		return
	}
	done := s.wanted
	s.asking, s.urgent, s.wanted = true, false, nil
	answered := func() {
		close(done)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.asking, s.asked = false, time.Now()
		s.askSoon()
	}
	asked := s.mark()
	go s.account.link.Requests.Send(&nats.Msg{Subject: wire.APIStreamInfo(s.spec.Name)}, func(reply *nats.Msg, err error) {
		var p eventsPosition
		switch {
		case err != nil || json.Unmarshal(reply.Data, &p) != nil:
		case p.Error == nil:
			s.heard(&p, asked, answered)
			return
		case p.Error.ErrorCode == server.CodeStreamNotFound:
			s.Look()
		}
		answered()
	})
}
