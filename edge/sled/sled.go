// Package sled implements the daemon that runs on a sled. The daemon stores the sled's Shamir share
// of the rack secret, coordinates changes to the trust quorum, and runs the hooks that start the
// sled's agent and apply the rack's network config. Start reading at [Run], and at [Sled.Function],
// which lists the requests that a sled serves.
//
// # Roles
//
// Each epoch has its own secret. The control plane (package functions/join) sends a reconfigure
// request to one sled, which becomes the epoch's coordinator. The coordinator generates the secret,
// sends each member its share in a prepare request, and reports which members have acknowledged.
// The control plane then sends every member a commit request (make the epoch current), a start
// request (start the agent) and a network request (apply a config). Between sleds there are only
// prepare requests, identity requests (get a sled's public key and state) and share requests (get a
// share, to recover the secret).
//
// # Safety
//
//   - A sled writes a state change to disk before it replies.
//   - A coordinator writes an epoch's configuration to disk before sending it to anyone, so each
//     epoch has only one configuration, even across crashes.
//   - Requests are idempotent: repeating one that succeeded does not change the sled's state again.
//   - Until it is reset, a sled belongs to one rack, and its epoch and the generation of its
//     network config only increase, except when an unconfirmed network config is rolled back.
//   - A sled discloses its share only in encrypted form, and only to members of a committed epoch.
//   - Once a coordinator learns that any member has committed its epoch, it sends no more shares.
//
// # Liveness
//
// A coordinator retries unresponsive members, even across its own restarts, until all have
// acknowledged or a higher epoch supersedes its own. It does so only while the control plane keeps
// polling the status of that rack and epoch. The control plane stops polling a rack that it resets.
// A coordinator that was disconnected or paused, or that received its request late, therefore
// cannot hand out shares for that rack afterwards.
//
// # Security limits
//
// Any client that may publish to a sled's subjects can make it a coordinator or send it a prepare
// request; NATS permissions are the only access control. A coordinator's disk holds the shares of
// all members until the coordinator learns that the epoch was committed or superseded.
//
// # Layout
//
// The decision logic is deterministic and does no I/O. epochs.go, lifecycle.go and trial.go hold
// the state transitions for requests, and distribution.go decides what a coordinator sends next.
package sled

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"muster/runtime"
	buckets "muster/runtime/store"
	"muster/wire"
)

// Version is the version that a sled reports as a NATS micro service.
const Version = "1.0.0"

// Config configures a sled.
type Config struct {
	Baseboard wire.Baseboard
	Dir       string       // directory for the state file; created if missing
	OnStart   string       // shell command that starts the sled's agent; optional
	OnNetwork string       // shell command that applies a network config; optional
	OnLeave   string       // shell command that cleans up after a reset; optional
	Slot      *int         // physical slot in the rack; nil if unknown
	Hive      string       // name of the hive in the same process, if any
	Bus       *runtime.Bus // the NATS connection
	Log       *slog.Logger
	Metrics   prometheus.Registerer // must not be shared between sleds; nil means a private registry
	Output    io.Writer             // receives the shell commands' output; nil means os.Stderr
}

// Sled is a sled daemon. It holds the lock on its state directory from [New] until [Sled.Run]
// returns or [Sled.Close] is called.
type Sled struct {
	Config
	log              *slog.Logger
	random           io.Reader
	request          requestFunc   // sends a request to a sled
	connSeq          func() uint64 // changes whenever the NATS connection goes up or down
	hooks            *hookRunner
	announceInterval time.Duration // a field so that tests can override it

	processID    string        // random, not a pid; distinguishes this process from others that run as this sled
	startTime    time.Time     // origin of the process's monotonic clock
	hasDuplicate atomic.Bool   // another process is running with the same baseboard
	duplicateTTL time.Duration // how long hasDuplicate stays set after the other process was last seen; tests override it

	mu    sync.Mutex            // serializes state changes
	store *store                // nil after Close
	state atomic.Pointer[state] // immutable snapshot; may be read without mu

	progress atomic.Pointer[progress]   // the coordinator goroutine's latest progress
	lastPoll atomic.Pointer[statusPoll] // the control plane's latest poll of the coordinated epoch

	// Wake-up signals for the background goroutines. Each channel has a buffer of one.
	wakeAnnouncer      chan struct{} // the sled's identity may have changed
	wakeCoordinator    chan struct{} // the state changed, or the control plane resumed polling
	recheckMembers     chan struct{} // a reconfigure request was repeated: probe the members again
	wakeTrialTimer     chan struct{} // the state changed, so a network trial (see Run) may have started or ended
	wakeCleanup        chan struct{} // the state changed, so a network rollback or the OnLeave hook may be due
	duplicateSuspected chan struct{} // another writer overwrote this sled's announcement
	duplicateSeen      chan struct{} // another process sent an identity request as this sled
}

// New locks the sled's state directory and loads its state. An unreadable state file is an error,
// because starting with empty state would lose the sled's key share.
func New(c Config) (*Sled, error) {
	if err := c.Baseboard.Check(); err != nil {
		return nil, fmt.Errorf("baseboard: %w", err)
	}
	c.Output = cmp.Or[io.Writer](c.Output, os.Stderr)
	if c.Metrics == nil {
		c.Metrics = prometheus.NewRegistry()
	}
	s := &Sled{
		Config: c, log: c.Log.With("sled", c.Baseboard.String()), random: rand.Reader, hooks: newHookRunner(),
		announceInterval: defaultAnnounceInterval, duplicateTTL: defaultDuplicateTTL, processID: rand.Text(), startTime: time.Now(),
	}
	for _, ch := range []*chan struct{}{
		&s.wakeAnnouncer, &s.wakeCoordinator, &s.recheckMembers, &s.wakeTrialTimer, &s.wakeCleanup, &s.duplicateSuspected, &s.duplicateSeen,
	} {
		*ch = make(chan struct{}, 1)
	}
	if c.Bus != nil {
		s.request, s.connSeq = busRequester(c.Bus), c.Bus.Link
	}
	st, initial, err := openStore(c.Dir, c.Baseboard, s.random)
	if err != nil {
		return nil, err
	}
	s.store = st
	s.state.Store(initial)
	return s, nil
}

// Run creates a sled and runs it until ctx is done. It then stops accepting requests, waits up to
// shutdownTimeout for those in progress, and returns.
func Run(ctx context.Context, c Config) error {
	s, err := New(c)
	if err != nil {
		return err
	}
	return s.Run(ctx)
}

// shutdownTimeout limits how long shutdown waits for requests in progress and for a network
// rollback.
const shutdownTimeout = 15 * time.Second

// Run serves requests until ctx is done, and then closes the sled. A network config that is still
// on trial is rolled back, both at startup and at shutdown.
func (s *Sled) Run(ctx context.Context) error {
	s.hooks.stopOrphans(s.log, s.hookOwner()) // hooks that an earlier process of this sled left running
	s.abortTrial("the sled was restarted during the trial")
	svc, err := s.Bus.Serve(ctx, s.Function(), s.Metrics)
	if err != nil {
		return errors.Join(err, s.Close())
	}
	var work sync.WaitGroup
	work.Go(func() { s.announce(ctx) })
	work.Go(func() { s.coordinate(ctx) })
	work.Go(func() { s.watchDuplicate(ctx) })
	work.Go(func() { s.watchTrial(ctx) })
	// The OnStart hook may depend on the network, so rerun it only after the cleanup loop has made
	// its first attempt at any pending rollback.
	restartAgent := sync.OnceFunc(func() { work.Go(func() { s.rerunOnStart(ctx) }) })
	work.Go(func() { s.runCleanupLoop(ctx, restartAgent) })
	<-ctx.Done()
	stopCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
	defer cancel()
	err = s.Bus.Stop(stopCtx, svc)
	s.abortTrial("the sled was stopped during the trial")
	if rollback, ok := s.state.Load().pendingRollback(); ok {
		if err := s.applyNetwork(stopCtx, rollback); err != nil {
			s.log.Error("network rollback failed; it will be retried at the next start", "cause", err)
		}
	}
	s.hooks.stop()
	work.Wait()
	return errors.Join(err, s.Close())
}

// Close releases the lock on the state directory. Call it only for a sled that is not running; Run
// calls it on return.
func (s *Sled) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.store == nil {
		return nil
	}
	st := s.store
	s.store = nil
	return st.close()
}

// update applies a state transition, writes the result to disk, and only then makes it visible to
// readers. A transition that returns its argument is a no-op.
func (s *Sled) update(transition func(*state) (*state, error)) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	cur := s.state.Load()
	next, err := transition(cur)
	if err != nil || next == cur {
		return err
	}
	if s.store == nil {
		return errStopping()
	}
	if err := s.store.save(next); err != nil {
		return err
	}
	s.setState(cur, next)
	return nil
}

// setState makes next the current state and wakes the background goroutines. s.mu must be held.
func (s *Sled) setState(cur, next *state) {
	s.state.Store(next)
	s.logChange(cur, next)
	s.hooks.cancelObsolete()
	wake(s.wakeAnnouncer)
	wake(s.wakeCoordinator)
	wake(s.wakeTrialTimer)
	wake(s.wakeCleanup)
}

// updateForRequest is like update, but changes nothing if the caller of the request has stopped
// waiting for the reply.
func (s *Sled) updateForRequest(ctx context.Context, transition func(*state) (*state, error)) error {
	return s.update(func(cur *state) (*state, error) {
		if !buckets.Awaited(ctx) {
			return nil, wire.Errorf(wire.DeadlineExceeded, "the request's deadline has passed; nothing was changed").With("outcome", wire.NotApplied)
		}
		return transition(cur)
	})
}

// wake signals c without blocking. Signals that arrive while one is pending are merged.
func wake(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// logChange logs the old and new value of each of the fields below that changed. It never logs
// shares or network configs, which contain secrets.
func (s *Sled) logChange(old, next *state) {
	from, to := old.identity(), next.identity()
	var attrs []any
	addIfChanged := func(name string, old, next any) {
		if old != next {
			attrs = append(attrs, name, next, "old_"+name, old)
		}
	}
	addIfChanged("rack", old.rackID, next.rackID)
	addIfChanged("prepared_epoch", epochOrZero(from.PreparedEpoch), epochOrZero(to.PreparedEpoch))
	addIfChanged("committed_epoch", epochOrZero(from.CommittedEpoch), epochOrZero(to.CommittedEpoch))
	addIfChanged("started", from.Started, to.Started)
	addIfChanged("network_generation", from.NetworkGeneration, to.NetworkGeneration)
	addIfChanged("on_trial", old.trial != nil, next.trial != nil)
	if len(attrs) > 0 {
		s.log.Info("sled state changed", attrs...)
	}
}

// epochOrZero returns *n, or 0 if n is nil. Valid epochs start at 1.
func epochOrZero(n *uint64) uint64 {
	if n == nil {
		return 0
	}
	return *n
}
