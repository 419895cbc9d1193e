package host

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/go-json-experiment/json"

	"muster/internal/ctxtime"
	"muster/internal/fn/core"
	"muster/internal/parallel"
	"muster/runtime/backoff"
	"muster/runtime/server"
	"muster/wire"
)

// This file relays the outbox to the triggers stream, whose consumers do the retrying. Each target
// queue gets its messages in order, and a full one delays no other. An entry is purged once all its
// messages are published. If a replica dies first, its successor publishes them again with the same ids.

const (
	purgeInterval = time.Second
	// outboxReadInterval is the longest time for which the relay publishes without reading on.
	outboxReadInterval = time.Second
	// maxOutboxLoaded is how many bytes of a target's messages stay in memory. The rest are read again.
	maxOutboxLoaded = 4 << 20
	// outboxRequests is the number of entries that are read again, or purged, at once.
	outboxRequests = 8
)

// errOutboxChanged means that what a relay remembers of the outbox may no longer be true.
var errOutboxChanged = errors.New("another replica has relayed the outbox, or the bucket was replaced")

// outboxRelay is the state of the relay while this replica is the preferred writer.
type outboxRelay struct {
	follower
	targets map[string]*outboxTarget // by [queueOf]; each has unpublished messages

	done     []*outboxRef // published, and not purged yet
	purged   uint64       // no entry is left up to this revision
	purgedAt time.Time
}

// outboxRef refers to an entry of the outbox.
type outboxRef struct {
	key      string
	revision uint64
	targets  int // that have not published all of their messages in it
}

// outboxTarget holds the unpublished messages for one queue.
type outboxTarget struct {
	queue    string
	loaded   []core.Message
	from     []*outboxRef // the entry of each loaded message
	bytes    int          // of the loaded messages
	unloaded []*outboxRef // the entries that follow them

	failures int
	retryAt  time.Time
}

// relay publishes the outbox's messages until ctx ends.
func (h *host) relay(ctx context.Context) {
	for ctx.Err() == nil {
		if h.relays() {
			r := outboxRelay{follower: follower{host: h, filter: outboxPrefix + "*", wake: h.outboxWake}, targets: map[string]*outboxTarget{}}
			r.run(ctx)
		}
		ctxtime.Sleep(ctx, pollInterval)
	}
}

// run relays until this replica should stop, or must start over.
func (r *outboxRelay) run(ctx context.Context) {
	r.resets = r.bucket.LastPoll().Past
	defer func() {
		r.purgePrefix(context.WithoutCancel(ctx))
		for _, t := range r.targets {
			r.report(t, nil)
		}
	}()

	var lastRead time.Time
	for hasMore := false; ctx.Err() == nil && r.relays(); {
		if time.Since(r.purgedAt) >= purgeInterval {
			r.purgePrefix(ctx)
			r.purgeOvertakers(ctx)
			r.purgedAt = time.Now()
		}

		if !hasMore || time.Since(lastRead) >= outboxReadInterval {
			if hasMore {
				signal(r.wake) // so that the read does not wait
			}
			r.readOn(ctx)
			lastRead = time.Now()
		}

		var err error
		if hasMore, err = r.publishDue(ctx); err != nil {
			return
		}
	}
}

// readOn waits briefly for further entries, and hands their messages to the targets.
func (r *outboxRelay) readOn(ctx context.Context) {
	resets := r.resets
	entries := r.next(ctx)
	if r.resets != resets {
		clear(r.targets)
		r.done, r.purged = nil, 0
	}

	for _, entry := range entries {
		byQueue := r.messagesIn(entry)
		ref := &outboxRef{key: entry.Key, revision: entry.Revision, targets: len(byQueue)}
		for queue, messages := range byQueue {
			t := r.targets[queue]
			if t == nil {
				t = &outboxTarget{queue: queue}
				r.targets[queue] = t
			}
			if len(t.unloaded) == 0 && t.bytes < maxOutboxLoaded {
				t.load(ref, messages)
			} else {
				t.unloaded = append(t.unloaded, ref)
			}
		}
		r.after = entry.Revision
	}
}

// messagesIn returns the messages of an entry by their queue.
func (r *outboxRelay) messagesIn(entry wire.Revision) map[string][]core.Message {
	var messages []*core.Message
	if !entry.Marker && (json.Unmarshal(entry.Value, &messages) != nil || slices.ContainsFunc(messages, isMalformed)) {
		messages = []*core.Message{new(r.letters.Unreadable(entry))}
	}

	byQueue := map[string][]core.Message{}
	for _, m := range messages {
		byQueue[queueOf(*m)] = append(byQueue[queueOf(*m)], *m)
	}
	return byQueue
}

// publishDue gives each target one turn, and reports whether any could take another at once. Its only
// error is errOutboxChanged.
func (r *outboxRelay) publishDue(ctx context.Context) (hasMore bool, err error) {
	for _, t := range r.targets {
		if time.Now().Before(t.retryAt) || ctx.Err() != nil {
			continue
		}

		published, err := r.publishNext(ctx, t)
		if published > 0 {
			t.failures = 0
			r.report(t, nil)
		}

		switch {
		case errors.Is(err, errOutboxChanged):
			return false, err
		case err != nil:
			// A queue that is full only for a moment is being worked off.
			if ctx.Err() == nil && (t.failures > 2 || wire.AsError(err).Code != wire.Busy) {
				r.report(t, err)
			}
			t.retryAt = time.Now().Add(backoff.After(t.failures, pollInterval/2, time.Second))
			t.failures++
		case len(t.loaded)+len(t.unloaded) == 0:
			delete(r.targets, t.queue)
		default:
			hasMore = true
		}
	}
	return hasMore, nil
}

func (r *outboxRelay) report(t *outboxTarget, err error) {
	r.problems.attempted(outboxPrefix+t.queue, "publishing its sends", err)
}

// publishNext publishes the first messages of a target, and returns their number.
func (r *outboxRelay) publishNext(ctx context.Context, t *outboxTarget) (int, error) {
	for len(t.unloaded) > 0 && len(t.loaded) < maxPublishes && t.bytes < maxOutboxLoaded {
		if err := r.reload(ctx, t); err != nil {
			return 0, err
		}
	}

	published, err := r.publishInOrder(ctx, t.loaded[:min(len(t.loaded), maxPublishes)])
	r.done = append(r.done, t.drop(published)...)
	return published, err
}

// reload reads some of a target's unloaded entries.
func (r *outboxRelay) reload(ctx context.Context, t *outboxTarget) error {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	refs := t.unloaded[:min(len(t.unloaded), outboxRequests)]
	entries, err := parallel.Map(ctx, refs, func(ctx context.Context, ref *outboxRef) (wire.Revision, error) {
		return r.bucket.After(ctx, r.filter, ref.revision-1)
	})
	if err != nil {
		return server.AsUnavailable("bucket "+r.bucket.Bucket(), err)
	}

	for i, ref := range refs {
		if entries[i].Revision != ref.revision || entries[i].Key != ref.key {
			return errOutboxChanged
		}
		t.load(ref, r.messagesIn(entries[i])[t.queue])
		t.unloaded = t.unloaded[1:]
	}
	return nil
}

// purgePrefix purges the entries before the first that has an unpublished message.
func (r *outboxRelay) purgePrefix(ctx context.Context) {
	last := r.after
	for _, t := range r.targets {
		last = min(last, t.first().revision-1)
	}

	// The revisions of a recreated bucket are unrelated to those that were read.
	if last > r.purged && r.bucket.LastPoll().Past == r.resets && r.bucket.Purge(ctx, r.filter, last) == nil {
		r.purged = last
	}
	r.done = slices.DeleteFunc(r.done, func(ref *outboxRef) bool { return ref.revision <= last })
}

// purgeOvertakers purges the entries that were published ahead of an earlier one. They would otherwise
// fill the bucket while one target is full.
func (r *outboxRelay) purgeOvertakers(ctx context.Context) {
	for len(r.done) > 0 {
		refs := r.done[:min(len(r.done), outboxRequests)]
		err := parallel.ForEach(len(refs), outboxRequests, func(i int) error {
			if strings.ContainsAny(refs[i].key, "*>") { // a key that was written by hand may be a wildcard
				return nil
			}
			return r.bucket.Purge(ctx, refs[i].key, refs[i].revision)
		})
		if err != nil {
			return // the readiness checks report an outage of the bucket
		}
		r.done = r.done[len(refs):]
	}
}

func (t *outboxTarget) load(ref *outboxRef, messages []core.Message) {
	for _, m := range messages {
		t.loaded = append(t.loaded, m)
		t.from = append(t.from, ref)
		t.bytes += len(m.Body) + entryOverhead
	}
}

// drop forgets the first n messages, and returns the entries that no target needs any more.
func (t *outboxTarget) drop(n int) (done []*outboxRef) {
	for i, ref := range t.from[:n] {
		t.bytes -= len(t.loaded[i].Body) + entryOverhead
		if i+1 < len(t.from) && t.from[i+1] == ref {
			continue
		}
		ref.targets--
		if ref.targets == 0 {
			done = append(done, ref)
		}
	}

	clear(t.loaded[:n])
	t.loaded, t.from = t.loaded[n:], t.from[n:]
	return done
}

// first returns the entry of the first unpublished message.
func (t *outboxTarget) first() *outboxRef {
	if len(t.from) > 0 {
		return t.from[0]
	}
	return t.unloaded[0]
}
