package audit

import (
	"cmp"
	"context"
	"crypto/sha256"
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

const (
	repeatWindow = time.Minute
	// maxRefusals is how many different refusals of one user a node records in each repeatWindow.
	maxRefusals = 20
	// maxRemembered limits the reads and refusals that a node remembers in order to skip their repeats.
	maxRemembered = 100_000
	// maxPending limits the entries of each class that wait for their stream.
	maxPending = 4096

	writeTimeout = 2 * time.Second
	// replyDelay is how long an entry may delay the reply to its request. The audit never fails a request.
	replyDelay = 500 * time.Millisecond
)

// Recorder writes one node's entries.
type Recorder struct {
	js       jetstream.JetStream // of the users' account
	replicas int
	log      *slog.Logger
	closing  context.Context //nolint:containedctx // ends the retries
	close    context.CancelFunc

	mu       sync.Mutex
	repeats  repeats
	pending  [len(streams)]int
	warnedAt time.Time
}

// NewRecorder returns a Recorder that creates any missing stream with the given number of replicas.
func NewRecorder(js jetstream.JetStream, replicas int, log *slog.Logger) *Recorder {
	r := &Recorder{js: js, replicas: replicas, log: log}
	r.closing, r.close = context.WithCancel(context.Background())
	return r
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
	if c == Refusal && !r.seen[e] {
		if r.refusals[e.User]++; r.refusals[e.User] > maxRefusals {
			e = Entry{User: e.User, Action: "audit.limit", Result: Refused + ": more requests in this minute, which are not listed"}
		}
	}
	isNew := !r.seen[e]
	r.seen[e] = true
	return e, isNew
}

// Record stores an entry with the current time, and retries in the background if that fails. Entries with
// the same id, unless that is "", are retries of one action. Record returns at once for a refusal, and
// otherwise when the entry is stored, after replyDelay, or when ctx ends.
func (r *Recorder) Record(ctx context.Context, c Class, e Entry, id string) {
	now, isNew := time.Now(), true
	e = e.truncated()
	r.mu.Lock()
	if c != Change {
		e, isNew = r.repeats.admit(c, e, now)
	}
	isFull := r.pending[c] >= maxPending
	if isNew && !isFull {
		r.pending[c]++
	}
	r.mu.Unlock()
	if e.Time = now.UTC(); !isNew {
		return
	} else if isFull {
		r.lose(c, e, errors.New("too many entries are waiting"))
		return
	}
	stored := make(chan struct{})
	go func() {
		defer close(stored)
		if err := r.write(r.closing, c, e, cmp.Or(id, nuid.Next())); err != nil {
			r.lose(c, e, err)
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		r.pending[c]--
	}()
	if c != Refusal {
		select {
		case <-stored:
		case <-ctx.Done():
		case <-time.After(replyDelay):
		}
	}
}

// lose logs an entry that cannot be stored. It logs every change, and few of the others.
func (r *Recorder) lose(c Class, e Entry, cause error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c == Change || time.Since(r.warnedAt) > repeatWindow {
		r.warnedAt = time.Now()
		r.log.Warn("audit entry not stored", "at", e.Time, "user", e.User, "action", e.Action, "target", e.Target, "result", e.Result, "cause", cause)
	}
}

func message(c Class, e Entry) (*nats.Msg, error) {
	data, err := json.Marshal(e)
	user := sha256.Sum256([]byte(e.User))
	return &nats.Msg{Subject: subject(c, fmt.Sprintf("%x", user[:8])), Data: data}, err
}

// write retries until the entry is stored or ctx ends.
func (r *Recorder) write(ctx context.Context, c Class, e Entry, id string) error {
	m, err := message(c, e)
	if err != nil {
		return err
	}
	key := sha256.Sum256([]byte(strings.Join([]string{e.Action, e.Target, id}, " ")))
	for pause := 20 * time.Millisecond; ; pause = min(2*pause, writeTimeout) {
		attempt, cancel := context.WithTimeout(ctx, writeTimeout)
		_, err := r.js.PublishMsg(attempt, m, jetstream.WithMsgID(fmt.Sprintf("%x", key[:12])), jetstream.WithRetryAttempts(0))
		if errors.Is(err, jetstream.ErrNoStreamResponse) {
			err = errors.Join(err, r.create(attempt, c))
		}
		cancel()
		if err == nil || !ctxtime.Sleep(ctx, pause) {
			return err
		}
	}
}

func (r *Recorder) create(ctx context.Context, c Class) error {
	_, err := r.js.CreateStream(ctx, jetstream.StreamConfig{
		Name: streams[c].name, Description: "audit of muster server", Subjects: []string{subject(c, "*")}, Replicas: r.replicas,
		MaxBytes: streams[c].bytes, MaxMsgsPerSubject: streams[c].perUser, Duplicates: 10 * time.Minute, DenyDelete: true, DenyPurge: true,
	})
	return err
}

// CreateStreams creates the missing streams, and retries until ctx ends.
func (r *Recorder) CreateStreams(ctx context.Context) {
	for c := Change; int(c) < len(streams) && ctx.Err() == nil; {
		attempt, cancel := context.WithTimeout(ctx, writeTimeout)
		_, err := r.js.Stream(attempt, streams[c].name)
		if errors.Is(err, jetstream.ErrStreamNotFound) {
			err = r.create(attempt, c)
		}
		if cancel(); err == nil {
			c++
		} else {
			ctxtime.Sleep(ctx, time.Second)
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
	for chunk := range slices.Chunk(entries, 256) {
		if err := r.append(ctx, chunk); err != nil {
			return fmt.Errorf("restore the audit: %w", err)
		}
	}
	return nil
}

// append stores entries in order.
func (r *Recorder) append(ctx context.Context, entries []Stored) error {
	acks := make([]jetstream.PubAckFuture, len(entries))
	for i, s := range entries {
		m, err := message(s.Class, s.Entry)
		if err == nil {
			acks[i], err = r.js.PublishMsgAsync(m)
		}
		if err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for _, ack := range acks {
		select {
		case <-ack.Ok():
		case err := <-ack.Err():
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// Close gives the pending entries a last chance, and logs those that remain.
func (r *Recorder) Close() {
	isIdle := func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.pending == [len(streams)]int{}
	}
	for deadline := time.Now().Add(time.Second); !isIdle() && time.Since(deadline) < time.Second; time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			r.close()
		}
	}
	r.close()
}
