package release

import (
	"cmp"
	"fmt"
	"sync"
	"sync/atomic"

	"muster/wire"
)

// A cluster's level is the format version whose features it may use. These constants name the levels.
const (
	// Ungated is the level of a cluster that has stored none. Its features are never refused.
	Ungated = 4
	// PendingKeys is the level from which a function may keep its queued work in its own bucket.
	PendingKeys = 5
)

// LiftHoldCommand lets a held level rise again.
const LiftHoldCommand = "muster server level release"

// State is a level, and the reason why it is not higher. Different releases exchange it as JSON.
type State struct {
	Level   int    `json:"level"`            // 0 if it is not known
	Held    bool   `json:"held,omitzero"`    // an admin keeps it from rising
	Waiting string `json:"waiting,omitzero"` // what else keeps it from rising, or from being known
}

// Obstacle says why the level is not higher, and what to do.
func (s State) Obstacle() string {
	switch {
	case s.Level == 0:
		return "the level is not known yet: " + cmp.Or(s.Waiting, "this replica is starting")
	case s.Held:
		return fmt.Sprintf("an admin holds the level at %d; to let it rise, run %s", s.Level, LiftHoldCommand)
	}

	const noRegistry = "no registry of this release has raised it; upgrade or start one"
	return fmt.Sprintf("the level is %d because %s", s.Level, cmp.Or(s.Waiting, noRegistry))
}

// Gate holds what a process knows of the level. Its methods do not block, and the zero value knows nothing.
type Gate struct {
	state atomic.Pointer[State]

	mu         sync.Mutex
	onOutdated func(error)
}

// State returns the latest state. A nil gate knows nothing.
func (g *Gate) State() State {
	if g == nil {
		return State{}
	}
	if s := g.state.Load(); s != nil {
		return *s
	}
	return State{}
}

// Set replaces the state. A failure to read the level does not replace a known one.
func (g *Gate) Set(s State) {
	g.mu.Lock()
	defer g.mu.Unlock()

	if s.Level == 0 && g.State().Level > 0 {
		return
	}
	g.state.Store(&s)
	g.notify()
}

// Require returns a retryable [*wire.Error] unless the level has been reached. feature is the subject of
// the error's message, such as "the op pause".
func (g *Gate) Require(level int, feature string) error {
	s := g.State()
	if level <= max(s.Level, Ungated) {
		return nil
	}
	return wire.Errorf(wire.Unavailable, "%s needs level %d, but %s", feature, level, s.Obstacle()).
		With("reason", wire.LevelTooLow).With("level", s.Level).With("needed_level", level).With("outcome", wire.NotApplied)
}

// Outdated returns an error if the cluster may hold formats that this binary does not know.
func (g *Gate) Outdated() error {
	level := g.State().Level
	if level <= Current {
		return nil
	}
	return wire.Errorf(wire.Unavailable, "the cluster is at level %d, and this muster supports only level %d; install version %[1]d or later", level, Current).
		With("reason", wire.ReplicaTooOld)
}

// OnOutdated has stop called with the error of [Gate.Outdated] once there is one. stop must not block.
func (g *Gate) OnOutdated(stop func(error)) {
	g.mu.Lock()
	defer g.mu.Unlock()

	g.onOutdated = stop
	g.notify()
}

func (g *Gate) notify() {
	if err := g.Outdated(); err != nil && g.onOutdated != nil {
		g.onOutdated(err)
	}
}
