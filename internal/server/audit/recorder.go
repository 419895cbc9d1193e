package audit

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nuid"

	"muster/internal/ctxtime"
	"muster/internal/msgid"
	"muster/runtime/backoff"
)

// streams holds the stream of each [Class]. Together they must fit into the storage that a node
// reserves for the users' account.
var streams = [...]struct {
	name           string
	bytes, perUser int64
}{
	Change:  {"MUSTER_AUDIT_CHANGES", 64 << 20, 50_000},
	Read:    {"MUSTER_AUDIT_READS", 32 << 20, 10_000},
	Refusal: {"MUSTER_AUDIT_REFUSALS", 16 << 20, 1_000},
}

func subject(c Class, user string) string { return fmt.Sprintf("_audit.%d.%s", c, user) }

// limitedAs returns the user against whose limits an entry counts. Senders choose what follows the colon
// in names such as trigger:SOURCE and unverified:NAME, so all names with one prefix share their limits.
func limitedAs(user string) string {
	if prefix, _, isChosen := strings.Cut(user, ":"); isChosen {
		return prefix + ":*"
	}
	return user
}

// digest returns a short name for the given texts that is valid in a subject or a header.
func digest(texts ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(texts, " ")))
	return hex.EncodeToString(sum[:12])
}

const (
	repeatWindow = time.Minute
	// maxRefusals is how many different refusals of one user a node records in each repeatWindow.
	maxRefusals = 20
	// maxRemembered limits the reads and refusals that a node remembers in order to skip their repeats.
	maxRemembered = 100_000
	// maxPending limits the entries of each class that wait for their stream.
	maxPending = 4096
	// maxBatch limits the writes in flight to one stream.
	maxBatch = 256

	writeTimeout = 2 * time.Second
	// replyDelay is how long an entry may delay the reply to its request. The audit never fails a request.
	replyDelay = 500 * time.Millisecond
)

// Recorder writes one node's entries. Each class has its own queue and writer, so a flood of one class
// does not delay the others.
type Recorder struct {
	js       jetstream.JetStream
	replicas int
	log      *slog.Logger
	writers  sync.WaitGroup
	giveUp   context.CancelFunc // ends the writers' retries

	mu       sync.Mutex
	queues   [len(streams)]chan pending // nil after Close
	repeats  repeats
	warnedAt time.Time
}

// pending is an entry on its way to its stream.
type pending struct {
	Stored
	id   string        // lets the stream drop a duplicate
	done chan struct{} // closed once the entry is stored or lost
}

// NewRecorder returns a Recorder that creates any missing stream with the given number of replicas.
// nc is a connection to the users' account.
func NewRecorder(nc *nats.Conn, replicas int, log *slog.Logger) (*Recorder, error) {
	js, err := jetstream.New(nc, jetstream.WithPublishAsyncTimeout(writeTimeout))
	if err != nil {
		return nil, err
	}
	ctx, giveUp := context.WithCancel(context.Background())
	r := &Recorder{js: js, replicas: replicas, log: log, giveUp: giveUp}
	for c := range r.queues {
		queue := make(chan pending, maxPending)
		r.queues[c] = queue
		r.writers.Go(func() { r.drain(ctx, queue) })
	}
	return r, nil
}

// repeats holds what has been recorded in the current repeatWindow.
type repeats struct {
	began    time.Time
	seen     map[Entry]bool
	refusals map[string]int // by user
}

// admit returns the entry to record for a read or a refusal, and false if there is none.
func (r *repeats) admit(c Class, e Entry, now time.Time) (Entry, bool) {
	if now.Sub(r.began) >= repeatWindow || len(r.seen) >= maxRemembered {
		*r = repeats{now, map[Entry]bool{}, map[string]int{}}
	}
	if user := limitedAs(e.User); c == Refusal && !r.seen[e] {
		if r.refusals[user]++; r.refusals[user] > maxRefusals {
			e = Entry{User: user, Action: "audit.limit", Result: Refused + ": more requests in this minute, which are not listed"}
		}
	}
	isNew := !r.seen[e]
	r.seen[e] = true
	return e, isNew
}

// Record queues an entry with the current time. Equal entries with the same id, unless that is "", are
// retries of one action and are stored once. Record returns at once for a refusal, and otherwise when
// the entry is stored, after replyDelay, or when ctx ends.
func (r *Recorder) Record(ctx context.Context, c Class, e Entry, id string) {
	if done := r.enqueue(c, e.truncated(), id); done != nil && c != Refusal {
		select {
		case <-done:
		case <-ctx.Done():
		case <-time.After(replyDelay):
		}
	}
}

// enqueue returns nil if the entry is a repeat or is lost.
func (r *Recorder) enqueue(c Class, e Entry, id string) (done chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now, isNew := time.Now(), true // under the lock, so that a queue is ordered by time
	if c != Change {
		e, isNew = r.repeats.admit(c, e, now)
	}
	if !isNew {
		return nil
	}
	e.Time = now.UTC()
	p := pending{Stored{c, e}, digest(e.User, e.Action, e.Target, e.Result, cmp.Or(id, nuid.Next())), make(chan struct{})}
	select {
	case r.queues[c] <- p:
		return p.done
	default:
		r.logLost(p.Stored, errors.New("too many entries are waiting, or the node is stopping"))
		return nil
	}
}

// logLost logs every change that cannot be stored, and few of the other entries. The caller holds r.mu.
func (r *Recorder) logLost(s Stored, cause error) {
	if s.Class == Change || time.Since(r.warnedAt) > repeatWindow {
		r.warnedAt = time.Now()
		r.log.Warn("audit entry not stored", "at", s.Time, "user", s.User, "action", s.Action, "target", s.Target, "result", s.Result, "cause", cause)
	}
}

// drain stores a queue's entries until the queue is closed.
func (r *Recorder) drain(ctx context.Context, queue <-chan pending) {
	for first := range queue {
		batch := []pending{first}
		for len(batch) < maxBatch && len(queue) > 0 {
			batch = append(batch, <-queue)
		}
		err := r.store(ctx, batch)
		r.mu.Lock()
		for _, p := range batch {
			if close(p.done); err != nil {
				r.logLost(p.Stored, err)
			}
		}
		r.mu.Unlock()
	}
}

// store retries until the entries are stored or ctx ends.
func (r *Recorder) store(ctx context.Context, batch []pending) (err error) {
	for attempt := 0; ctx.Err() == nil; attempt++ {
		if err = r.publish(ctx, batch); err == nil {
			return nil
		}
		ctxtime.Sleep(ctx, backoff.After(attempt, 20*time.Millisecond, writeTimeout))
	}
	return errors.Join(err, ctx.Err())
}

// publish makes one attempt to store entries in order. If it finds a stream missing, it creates that
// for the next attempt.
func (r *Recorder) publish(ctx context.Context, batch []pending) error {
	sent := time.Now()
	acks := make([]jetstream.PubAckFuture, len(batch))
	for i, p := range batch {
		data, err := json.Marshal(p.Entry)
		if err == nil {
			acks[i], err = r.js.PublishAsync(subject(p.Class, digest(limitedAs(p.User))), data, jetstream.WithMsgID(p.id), jetstream.WithRetryAttempts(0))
		}
		if err != nil {
			return err
		}
	}
	for i, ack := range acks {
		select {
		case <-ack.Ok():
		case err := <-ack.Err():
			err = msgid.Settle(ctx, batch[i].id, sent, err, func(id string) error { return r.republish(ctx, ack.Msg(), id) })
			if errors.Is(err, jetstream.ErrNoStreamResponse) {
				err = errors.Join(err, r.ensureStream(ctx, batch[i].Class))
			}
			if err != nil {
				return err
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func (r *Recorder) republish(ctx context.Context, entry *nats.Msg, id string) error {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	_, err := r.js.Publish(ctx, entry.Subject, entry.Data, jetstream.WithMsgID(id), jetstream.WithRetryAttempts(0))
	return err
}

// ensureStream creates the stream of a class if it is missing.
func (r *Recorder) ensureStream(ctx context.Context, c Class) error {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	_, err := r.js.Stream(ctx, streams[c].name)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		_, err = r.js.CreateStream(ctx, jetstream.StreamConfig{
			Name: streams[c].name, Description: "audit of muster server", Subjects: []string{subject(c, "*")}, Replicas: r.replicas,
			MaxBytes: streams[c].bytes, MaxMsgsPerSubject: streams[c].perUser, Duplicates: 10 * time.Minute, DenyDelete: true, DenyPurge: true,
		})
	}
	return err
}

// CreateStreams creates the missing streams, and retries until ctx ends.
func (r *Recorder) CreateStreams(ctx context.Context) {
	for c := range Class(len(streams)) {
		for r.ensureStream(ctx, c) != nil {
			if !ctxtime.Sleep(ctx, time.Second) {
				return
			}
		}
	}
}

// Stored is an entry with its class, as a backup holds it.
type Stored struct {
	Class Class `json:"class"`
	Entry
}

// Restore replaces the audit's own streams with the given entries.
func (r *Recorder) Restore(ctx context.Context, entries []Stored) error {
	for _, s := range streams { // a restore may have been interrupted
		if err := r.js.DeleteStream(ctx, s.name); err != nil && !errors.Is(err, jetstream.ErrStreamNotFound) {
			return fmt.Errorf("delete stream %s: %w", s.name, err)
		}
	}
	r.CreateStreams(ctx)
	for chunk := range slices.Chunk(entries, maxBatch) {
		if err := r.restoreChunk(ctx, chunk); err != nil {
			return fmt.Errorf("restore the audit: %w", err)
		}
	}
	return nil
}

func (r *Recorder) restoreChunk(ctx context.Context, entries []Stored) error {
	batch := make([]pending, len(entries))
	for i, s := range entries {
		if s.Class < 0 || int(s.Class) >= len(streams) {
			return fmt.Errorf("an entry has the unknown class %d; use the release that wrote the backup", s.Class)
		}
		batch[i] = pending{Stored: s, id: nuid.Next()}
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return r.store(ctx, batch)
}

// Close gives the queued entries a second to be stored, and logs those that remain.
func (r *Recorder) Close() {
	r.mu.Lock()
	for c, queue := range r.queues {
		if r.queues[c] = nil; queue != nil {
			close(queue)
		}
	}
	r.mu.Unlock()
	defer time.AfterFunc(time.Second, r.giveUp).Stop()
	r.writers.Wait()
	r.js.CleanupPublisher()
}
