package events

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/semaphore"

	"muster/runtime/link"
	"muster/runtime/server"
	"muster/runtime/spec"
	"muster/wire"
)

// Tracker finds out how far the events stream has copied each of its source KV buckets, and passes
// that progress on to each bucket's [Source]. A write waits for that progress if it would evict an
// uncopied revision from its key's history. To find the last copied sequence, the Tracker uses the
// best method available:
//
//  1. From nats-server 2.15 on (API level levelSourceSeq), the stream's info includes each source's
//     sequence.
//  2. On older servers, a header of the bucket's last event has the sequence.
//  3. If the NATS user may not read events, or no event is retained, the sequence is estimated from
//     the time of the source's last activity.
//
// A Tracker of a stream without sources sends no requests.
type Tracker struct {
	link       *link.Link // the NATS connection
	spec       spec.StreamSpec
	source     func(bucket string) *Source
	onNotFound func()

	stall        stallTimer  // how long sources have been stalled; used only by Supervise
	rollupsBlock atomic.Bool // the server is too old to copy a message that has a rollup header

	mu          sync.Mutex
	refreshing  bool          // a refresh is in flight
	refreshedAt time.Time     // when the last refresh ended
	next        chan struct{} // closed when the next refresh has ended; nil if none was requested
	urgent      bool          // a write is waiting for the next refresh

	canRead atomic.Bool // the NATS user may read the stream's messages
	// permLock guards permCheckedOn. It is held during a request, so it is not a sync.Mutex: a waiter
	// must honor its own deadline, and must not stop the fake clock of testing/synctest.
	permLock      *semaphore.Weighted
	permCheckedOn uint64 // the value of link.Changes, which identifies a connection, at the last check
}

// Minimum pauses between refreshes. A write may have to wait for a refresh, so the urgent pause is
// short enough not to slow down even a key that is written three times per millisecond, about the
// highest rate possible.
const (
	refreshPause       = 20 * time.Millisecond
	urgentRefreshPause = 2 * time.Millisecond
)

// NewTracker returns the Tracker for a stream. source returns a bucket's Source, or nil if this
// process does not use the bucket. onNotFound is called when a refresh finds the stream missing.
func NewTracker(l *link.Link, spec spec.StreamSpec, source func(bucket string) *Source, onNotFound func()) *Tracker {
	return &Tracker{link: l, spec: spec, source: source, onNotFound: onNotFound, permLock: semaphore.NewWeighted(1)}
}

// sources returns the stream's source buckets that this process uses.
func (t *Tracker) sources() (used []*Source) {
	for _, bucket := range t.spec.Sources {
		if s := t.source(bucket.Name); s != nil {
			used = append(used, s)
		}
	}
	return used
}

// AfterPoll is called with the stream's info after each successful request for that info by package
// kv. It refreshes the progress of all sources and returns their status from info. It also replaces
// any rollup message, such as a KV purge marker, on which an older server's copying is stuck.
func (t *Tracker) AfterPoll(ctx context.Context, info *jetstream.StreamInfo) SourceStatus {
	if len(t.spec.Sources) > 0 {
		t.checkReadPermission(ctx)
		<-t.refresh(false)
		t.replaceBlockingRollups(ctx)
	}
	status := SourceStatus{}
	for _, source := range info.Sources {
		status[source.Name] = source
	}
	return status
}

// Reset records that the stream does not exist, so writers have nothing to wait for. A new stream
// copies each bucket from its start.
func (t *Tracker) Reset() {
	for _, s := range t.sources() {
		s.progress.setUnsourced()
	}
}

// refresh requests an update of the sources' progress. urgent means that a write is waiting for it.
// refresh returns a channel that is closed when a refresh that started after the call has ended,
// successfully or not. Callers share refreshes, and only one is in flight at a time.
func (t *Tracker) refresh(urgent bool) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.next == nil {
		t.next = make(chan struct{})
	}
	done := t.next
	t.urgent = t.urgent || urgent
	t.scheduleRefresh()
	return done
}

// scheduleRefresh starts the requested refresh, if any, once the previous one has ended and the pause
// has passed. t.mu must be held.
func (t *Tracker) scheduleRefresh() {
	if t.refreshing || t.next == nil {
		return
	}
	pause := refreshPause
	if t.urgent {
		pause = urgentRefreshPause
	}
	if wait := time.Until(t.refreshedAt.Add(pause)); wait > 0 {
		time.AfterFunc(wait, func() {
			t.mu.Lock()
			defer t.mu.Unlock()
			t.scheduleRefresh()
		})
		return
	}
	done := t.next
	t.refreshing, t.urgent, t.next = true, false, nil
	finish := func() {
		close(done)
		t.mu.Lock()
		defer t.mu.Unlock()
		t.refreshing, t.refreshedAt = false, time.Now()
		t.scheduleRefresh()
	}
	requestedAt := time.Now()
	for _, s := range t.sources() {
		s.progress.addCheckpoint(requestedAt) // saves the bucket's current sequence, for method 3
	}
	go t.link.Requests.Send(&nats.Msg{Subject: wire.APIStreamInfo(t.spec.Name)}, func(reply *nats.Msg, err error) {
		var info streamInfo
		switch {
		case err != nil || json.Unmarshal(reply.Data, &info) != nil:
		case info.Error == nil:
			t.rollupsBlock.Store(info.level() < levelRollups)
			// Select the sources that need method 2 (see Tracker).
			unreported := slices.DeleteFunc(t.sources(), func(s *Source) bool {
				return info.level() >= levelSourceSeq || findSource(info.Config.Sources, s.stream) == nil || !t.canRead.Load()
			})
			t.fillSeqs(&info, unreported, func() {
				t.updateSources(&info, requestedAt)
				finish()
			})
			return
		case info.Error.ErrorCode == server.CodeStreamNotFound:
			t.onNotFound()
		}
		finish()
	})
}

// fillSeqs sets the sequence of the given sources in info from their last events, and then calls done.
// It sends one asynchronous request at a time.
func (t *Tracker) fillSeqs(info *streamInfo, sources []*Source, done func()) {
	if len(sources) == 0 {
		done()
		return
	}
	t.link.Requests.Send(sources[0].lastEventRequest(), func(reply *nats.Msg, err error) {
		event, ok := parseLastEvent(reply, err)
		if source := findSource(info.Sources, sources[0].stream); ok && source != nil {
			source.Seq = event.revision
		}
		t.fillSeqs(info, sources[1:], done)
	})
}

// updateSources sets the progress of each source from info, which was requested at requestedAt.
func (t *Tracker) updateSources(info *streamInfo, requestedAt time.Time) {
	for _, s := range t.sources() {
		switch source := findSource(info.Sources, s.stream); {
		case findSource(info.Config.Sources, s.stream) == nil:
			s.progress.setUnsourced() // the stream does not copy this bucket
		case source == nil: // a newly elected leader does not report its sources yet
			s.progress.setSourced() // the bucket is copied, but it is unknown how far
		case info.level() < levelSourceSeq && source.Seq == 0:
			s.progress.update(s.progress.estimate(requestedAt, source), info.Created, requestedAt)
		default:
			s.progress.update(source.Seq, info.Created, requestedAt)
		}
	}
}

// checkReadPermission sets canRead from the NATS user's permissions, once per connection. If the
// user may not even request its permissions (link.DeniedPublish), canRead becomes false. If the
// request fails for any other reason, canRead also becomes false, but only until the next call,
// which repeats the request. checked is false in that case, and if ctx ends first.
func (t *Tracker) checkReadPermission(ctx context.Context) (checked bool) {
	connection, start := t.link.Changes.Load(), time.Now()
	if t.permLock.Acquire(ctx, 1) != nil {
		return false
	}
	defer t.permLock.Release(1)
	if connection != 0 && t.permCheckedOn == connection {
		return true
	}
	var user server.User
	err := t.link.Ask(ctx, wire.APIUserInfo, nil, &user)
	p := user.Data.Permissions
	t.canRead.Store(err == nil && (p == nil || p.Publish.Covers(wire.APIMessageGet(t.spec.Name))))
	if err != nil && !t.link.DeniedPublish(wire.APIUserInfo, start) {
		return false
	}
	t.permCheckedOn = connection
	return true
}
