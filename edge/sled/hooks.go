package sled

import (
	"context"
	"log/slog"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"muster/edge/hook"
	"muster/wire"
)

// hooks runs the operator's commands, one at a time. A command outlives the request that asked for it: its repeat waits
// for the same run, so that one that takes longer than any request may take succeeds all the same. One that is not wanted
// any more, since a newer config or a reset came, may hang and must not hold up the others for ever.
type hooks struct {
	mu     sync.Mutex
	runs   map[string]*hookRun // by what they are for: under way, waiting, or failed
	ends   bool
	lane   sync.Mutex    // whose command runs
	spared time.Duration // the constant, but in tests
	work   sync.WaitGroup
}

// spared is how long a command may go on that is not wanted any more, as on a hive: it may be just slow, and broken off it
// leaves half done what it is at. Of one that takes longer than unusual it is said that it does, however the last one failed.
const (
	spared  = 30 * time.Second
	unusual = time.Minute
)

type hookRun struct {
	wanted func() bool
	cancel context.CancelFunc
	began  time.Time
	turn   atomic.Bool // it has its turn
	before error       // why the last run for the same failed, nil for none
	done   chan struct{}
	err    error // once it is done
}

func newHooks() *hooks { return &hooks{runs: map[string]*hookRun{}, spared: spared} }

func errStopping() error {
	return wire.Errorf(wire.Unavailable, "the sled is stopping").With("reason", wire.NotConnected)
}

// run runs do, or joins the run that is for the same, and returns how it ended. When ctx ends before, it goes on, until it
// ends or is not wanted any more.
func (h *hooks) run(ctx context.Context, what string, wanted func() bool, do func(context.Context) error) error {
	h.mu.Lock()
	if h.ends {
		h.mu.Unlock()
		return errStopping()
	}
	r := h.runs[what]
	if r == nil || r.over() {
		r = h.begin(ctx, what, wanted, do)
	}
	h.mu.Unlock()
	select {
	case <-r.done:
		return r.err
	case <-ctx.Done():
		return r.unfinished()
	}
}

// begin begins a run. h.mu is held.
func (h *hooks) begin(ctx context.Context, what string, wanted func() bool, do func(context.Context) error) *hookRun {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	r := &hookRun{wanted: wanted, cancel: cancel, began: time.Now(), done: make(chan struct{})}
	if last := h.runs[what]; last != nil {
		r.before = last.err
	}
	h.runs[what] = r
	h.work.Go(func() {
		defer cancel()
		h.lane.Lock()
		defer h.lane.Unlock()
		r.turn.Store(true)
		err := do(ctx)
		h.mu.Lock()
		defer h.mu.Unlock()
		if r.err = err; err == nil || !wanted() {
			delete(h.runs, what)
		}
		close(r.done)
	})
	return r
}

func (r *hookRun) over() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// unfinished is what is said of a run that goes on. Why the last one for the same failed may have been said when nobody
// listened, so it is said again, in the same words: who asks writes down what is new.
func (r *hookRun) unfinished() error {
	says := "this is recorded, and the sled's command for it is still running; ask again"
	switch {
	case r.before != nil && time.Since(r.began) < unusual:
		return r.before
	case r.before != nil:
		says = "not done after a minute; before, " + wire.AsError(r.before).Message
	case !r.turn.Load():
		says = "this is recorded, and the sled's command for it waits for another to end; ask again"
	}
	return wire.Errorf(wire.DeadlineExceeded, "%s", says).With("outcome", wire.Recorded)
}

// queued tells whether a wanted command of a kind waits for its turn.
func (h *hooks) queued(kind string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for what, r := range h.runs {
		if strings.HasPrefix(what, kind) && !r.turn.Load() && r.wanted() {
			return true
		}
	}
	return false
}

// look is called when the state has changed: what is not wanted any more is to end.
func (h *hooks) look() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for what, r := range h.runs {
		switch {
		case r.wanted():
		case r.over():
			delete(h.runs, what)
		default:
			time.AfterFunc(h.spared, func() {
				if !r.wanted() {
					r.cancel()
				}
			})
		}
	}
}

// endOrphans ends commands that were under way when the last process of this sled died, before any other has its turn.
func (h *hooks) endOrphans(log *slog.Logger, owner string) {
	orphans := hook.Orphans(owner)
	if len(orphans) == 0 {
		return
	}
	h.lane.Lock()
	h.work.Go(func() {
		defer h.lane.Unlock()
		for _, o := range orphans {
			log.Warn("ending a command that an earlier process of this sled left under way", "rack", o.Getenv("MUSTER_RACK_ID"))
			o.End()
		}
	})
}

// owner is whose commands a sled's are.
func (s *Sled) owner() string {
	dir, err := filepath.Abs(s.Dir)
	if err != nil {
		dir = s.Dir
	}
	return hook.Owner("sled", s.Baseboard.String(), dir)
}

// stop ends what runs and waits for its end.
func (h *hooks) stop() {
	h.mu.Lock()
	h.ends = true
	h.mu.Unlock()
	h.interrupt()
	h.work.Wait()
}

// interrupt ends what runs or waits. What is still wanted is run again as if it had failed.
func (h *hooks) interrupt() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, r := range h.runs {
		r.cancel()
	}
}

// startAgent runs the on-start command for what the sled was told to be, and notes its success. A start that succeeded
// meanwhile is not run again, unless that is what is wanted.
func (s *Sled) startAgent(ctx context.Context, r wire.StartSled, again bool) error {
	wanted := func() bool { a := s.state.Load().agent; return a != nil && a.request == r }
	return s.hooks.run(ctx, "start "+r.Body.RackID+" "+r.Body.ID, wanted, func(ctx context.Context) error {
		if a := s.state.Load().agent; a == nil || a.request != r || a.started && !again {
			return nil // done, or reset
		}
		if err := s.command(ctx, "on-start", s.OnStart, r.Body, nil, nil); err != nil {
			return err
		}
		return s.change(func(now *state) (*state, error) { return now.started(r), nil })
	})
}

// writeNetwork runs the on-network command for a network config, and notes its success. It is not run for one that is no
// longer the newest: the command that runs last must have the last word.
func (s *Sled) writeNetwork(ctx context.Context, r wire.SledNetworkConfig) error {
	generation := strconv.FormatUint(r.Generation, 10)
	what := "network " + r.RackID + " " + generation + " " + string(encodeNetwork(r.Config))
	wanted := func() bool { return s.state.Load().awaits(r) }
	return s.hooks.run(ctx, what, wanted, func(ctx context.Context) error {
		now := s.state.Load()
		if !now.awaits(r) { // done, replaced or reset meanwhile: who asks now is told the same
			_, err := now.configure(r, false)
			return err
		}
		var self wire.StartSledBody
		if now.agent != nil {
			self = now.agent.request.Body
		}
		env := []string{"MUSTER_GENERATION=" + generation}
		if err := s.command(ctx, "on-network", s.OnNetwork, self, env, r.Config); err != nil {
			s.goBack(r.Generation, wire.AsError(err).Message)
			return err
		}
		return s.change(func(now *state) (*state, error) { return now.configured(r), nil })
	})
}

// command runs one of the operator's commands; "" is none and succeeds.
func (s *Sled) command(ctx context.Context, name, line string, self wire.StartSledBody, env []string, config *wire.RackNetworkConfig) error {
	if line == "" {
		return nil
	}
	c := hook.Command{
		Line: line, Out: s.Output, Owner: s.owner(),
		Env: append(env, "MUSTER_SLED_ID="+self.ID, "MUSTER_SUBNET="+self.Subnet.Net, "MUSTER_RACK_ID="+self.RackID),
	}
	if config != nil {
		c.Stdin, c.Hide = encodeNetwork(config), secretsOf(config)
	}
	err := hook.Run(ctx, c)
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		s.log.Warn("a command that still ran was stopped", "command", name, "rack", self.RackID)
	}
	return wire.Errorf(wire.Internal, "the %s command failed: %v", name, err).Because(err)
}

// Pauses between attempts to start again what this sled was before its process started.
const (
	restartFirst = time.Second
	restartMax   = 30 * time.Second
)

// startAgain runs the on-start command for a sled that was started in an earlier life of this process, until it succeeds.
func (s *Sled) startAgain(ctx context.Context) {
	a := s.state.Load().agent
	if a == nil || !a.started || s.OnStart == "" {
		return
	}
	for pause := restartFirst; ; pause = min(2*pause, restartMax) {
		err := s.startAgent(ctx, a.request, true)
		if err == nil || ctx.Err() != nil {
			return
		}
		s.log.Warn("the on-start command failed, it will be run again", "cause", err)
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
		if now := s.state.Load().agent; now == nil || now.request != a.request {
			return // reset meanwhile
		}
	}
}
