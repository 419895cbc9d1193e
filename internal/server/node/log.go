package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/semaphore"

	"muster/internal/server/users"
	"muster/runtime/server"
	"muster/wire"
)

// The users log is a stream in accountUsers. Each message is a users.Change.
const (
	logStream  = "MUSTER_USERS"
	logSubject = "_users.log"

	// logTimeout limits one request to the log's leader. It is short, so that a request to a dead
	// leader does not delay a revocation.
	logTimeout = time.Second
)

func logConfig(replicas int) jetstream.StreamConfig {
	return jetstream.StreamConfig{
		Name: logStream, Description: "changes to the users of muster server", Subjects: []string{logSubject},
		Replicas: replicas, DenyDelete: true, DenyPurge: true,
	}
}

// usersLog keeps the authenticator's directory up to date with the log, and appends to the log. It
// polls, because a JetStream watch can deliver nothing for 20 s after a node has died.
type usersLog struct {
	js   jetstream.JetStream
	auth *authenticator

	caughtUpAt atomic.Pointer[time.Time] // when the directory was last known to be current

	recent recentLog

	// requests serializes the node's requests to the log, so that its own writes do not conflict.
	requests *semaphore.Weighted

	mu      sync.Mutex    // guards copy, and orders the changes to applied
	applied atomic.Uint64 // sequence of the last entry that has been applied
	copy    *logCopy
}

// catchUp applies and saves the entries that the node lacks.
func (l *usersLog) catchUp(ctx context.Context) error {
	if err := l.requests.Acquire(ctx, 1); err != nil {
		return err
	}
	defer l.requests.Release(1)
	return errors.Join(l.readNewEntries(ctx), l.save())
}

func (l *usersLog) save() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.copy.save()
}

func (l *usersLog) readNewEntries(ctx context.Context) error {
	for {
		started, seq := time.Now(), l.applied.Load()+1
		entry, err := l.get(ctx, seq)
		if err != nil {
			return fmt.Errorf("read the users from the cluster: %w", err)
		}
		if entry == nil {
			l.caughtUpAt.Store(&started)
			return nil
		}
		if err := l.apply(seq, entry); err != nil {
			return err
		}
	}
}

// get reads an entry from the log's leader. It returns nil if there is none yet.
func (l *usersLog) get(ctx context.Context, seq uint64) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	m, err := l.js.Conn().RequestWithContext(ctx, wire.APIMessageGet(logStream), fmt.Appendf(nil, `{"seq":%d}`, seq))
	if err != nil {
		return nil, err
	}
	var got server.GetReply
	if err := json.Unmarshal(m.Data, &got); err != nil {
		return nil, err
	}
	if got.Error != nil && got.Error.ErrorCode != server.CodeNoMessage {
		return nil, got.Error
	}
	return got.Message.Data, nil
}

// apply applies an entry if it is the next one. An unreadable entry is never skipped, because it
// may revoke a user.
func (l *usersLog) apply(seq uint64, entry []byte) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if seq != l.applied.Load()+1 {
		return nil
	}
	var change users.Change
	if err := json.Unmarshal(entry, &change); err != nil {
		return fmt.Errorf("entry %d of stream %s is unreadable: %w", seq, logStream, err)
	}
	l.auth.apply(change)
	l.copy.add(entry)
	l.recent.add(seq, entry)
	l.applied.Store(seq)
	return nil
}

// commit appends the change that decide derives from the current directory. It calls decide again
// if another node has appended first.
//
// It also appends an empty change, unless skipEmpty is set. A leader that has just been cut off
// still answers reads, so only a write proves that decide saw the current directory.
func (l *usersLog) commit(ctx context.Context, skipEmpty bool, decide func(*users.Directory) (users.Change, error)) (seq uint64, err error) {
	if err := l.requests.Acquire(ctx, 1); err != nil {
		return 0, fmt.Errorf("wait for other changes to the users: %w", err)
	}
	defer l.requests.Release(1)
	for {
		if err := l.readNewEntries(ctx); err != nil {
			return 0, err
		}
		// The directory is at least as new as seq. If it is newer, the write conflicts.
		seq := l.applied.Load()
		var change users.Change
		if l.auth.read(func(d *users.Directory) { change, err = decide(d) }); err != nil {
			return 0, err
		}
		entry, err := json.Marshal(change)
		if err != nil || skipEmpty && string(entry) == "{}" {
			return l.applied.Load(), err
		}
		writeCtx, cancel := context.WithTimeout(ctx, 2*logTimeout)
		_, err = l.js.Publish(writeCtx, logSubject, entry, jetstream.WithExpectLastSequence(seq))
		cancel()
		if err == nil {
			return seq + 1, l.apply(seq+1, entry) // the next catchUp saves the entry
		}
		if api := server.APIError(err); api == nil || server.RejectionOf(api) != server.Conflict {
			return 0, fmt.Errorf("store the change: %w", err)
		}
	}
}

// reach makes sure that the node has applied and saved the entry seq.
func (l *usersLog) reach(ctx context.Context, seq uint64) error {
	if l.applied.Load() < seq {
		if err := l.catchUp(ctx); l.applied.Load() < seq {
			return errors.Join(fmt.Errorf("the node has %d of %d changes to the users", l.applied.Load(), seq), err)
		}
	}
	return l.save()
}
