package sled

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-json-experiment/json"

	"muster/functions/join/quorum"
	"muster/runtime"
	"muster/wire"
)

// simRack is a rack of sleds that call each other's handlers directly, without NATS. The test plays
// the control plane. It runs in a synctest bubble, where time advances only when all goroutines are
// blocked.
type simRack struct {
	t    *testing.T
	log  *logBuffer
	dirs map[wire.Baseboard]string

	reconnects  atomic.Uint64 // incremented to simulate a NATS reconnect on every sled
	stopPolling func()        // stops the goroutine of startPolling
	mu          sync.Mutex
	sleds       map[wire.Baseboard]*Sled
	stops       map[wire.Baseboard]func()
	silent      map[wire.Baseboard]bool // sleds whose incoming requests time out
	// called before each delivery; an error fails the request
	intercept func(to wire.Baseboard, op string, body any) (stop error)
	seen      map[uint64]map[string]bool // digests of the configurations sent in prepare requests, by epoch
}

func newSimRack(t *testing.T, n int) *simRack {
	w := &simRack{
		t: t, log: &logBuffer{}, dirs: map[wire.Baseboard]string{}, sleds: map[wire.Baseboard]*Sled{}, stops: map[wire.Baseboard]func(){},
		silent: map[wire.Baseboard]bool{}, seen: map[uint64]map[string]bool{}, stopPolling: func() {},
	}
	for _, b := range boards(n) {
		w.dirs[b] = t.TempDir()
		w.up(b)
	}
	return w
}

// up starts a sled from the state in its directory.
func (w *simRack) up(b wire.Baseboard) {
	s := newSled(w.t, w.dirs[b], b, w.log)
	s.request, s.connSeq = w.request, func() uint64 { return w.reconnects.Load() + 1 }
	ctx, cancel := context.WithCancel(context.Background())
	var work sync.WaitGroup
	work.Go(func() { s.coordinate(ctx) })
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sleds[b] = s
	w.stops[b] = func() { cancel(); work.Wait(); s.Close() }
}

// down stops a sled and leaves its directory intact.
func (w *simRack) down(b wire.Baseboard) {
	w.mu.Lock()
	end := w.stops[b]
	delete(w.stops, b)
	delete(w.sleds, b)
	w.mu.Unlock()
	if end != nil {
		end()
	}
}

func (w *simRack) stop() {
	w.stopPolling()
	for b := range w.dirs {
		w.down(b)
	}
}

func (w *simRack) silence(silent bool, sleds ...wire.Baseboard) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, b := range sleds {
		w.silent[b] = silent
	}
}

// request delivers a request to a sled. The reply is passed through JSON, as it would be over NATS.
func (w *simRack) request(ctx context.Context, to wire.Baseboard, op string, body, reply any) error {
	w.mu.Lock()
	s, silent, spy := w.sleds[to], w.silent[to], w.intercept
	if p, ok := body.(quorum.Prepare); ok {
		if w.seen[p.Config.Epoch] == nil {
			w.seen[p.Config.Epoch] = map[string]bool{}
		}
		w.seen[p.Config.Epoch][p.Config.Digest().String()] = true
	}
	w.mu.Unlock()
	if spy != nil {
		if err := spy(to, op, body); err != nil {
			return err
		}
	}
	if s == nil {
		return runtime.ErrSilent
	}
	if silent {
		<-ctx.Done()
		return runtime.ErrSilent
	}
	result, err := dispatch(ctx, s, op, body)
	if err != nil {
		return err
	}
	data, err := json.Marshal(result)
	if err != nil || reply == nil {
		return err
	}
	return json.Unmarshal(data, reply)
}

func headersOf(sent map[string]string) map[string][]string {
	header := map[string][]string{}
	for name, value := range sent {
		header[name] = []string{value}
	}
	return header
}

// dispatch calls the handler that matches the type of body. op is consulted only for requests
// without a body.
func dispatch(ctx context.Context, s *Sled, op string, body any) (any, error) {
	switch r := body.(type) {
	case quorum.Prepare:
		return s.prepare(ctx, &runtime.Request[quorum.Prepare]{Body: r})
	case quorum.ShareRequest:
		return s.share(ctx, &runtime.Request[quorum.ShareRequest]{Body: r, Header: headersOf(r.Headers())})
	case quorum.Reconfigure:
		return s.reconfigure(ctx, &runtime.Request[quorum.Reconfigure]{Body: r})
	case quorum.Commit:
		return s.commit(ctx, &runtime.Request[quorum.Commit]{Body: r})
	case wire.SledEpoch:
		return s.coordinatorStatus(ctx, &runtime.Request[struct{}]{Header: headersOf(r.Headers())})
	case wire.SledForget:
		return s.reset(ctx, &runtime.Request[wire.SledForget]{Body: r, Header: headersOf(r.Headers())})
	case nil:
		if op == wire.SledIdentity {
			return s.identity(ctx, &runtime.Request[struct{}]{})
		}
		return s.coordinatorStatus(ctx, &runtime.Request[struct{}]{})
	}
	return nil, fmt.Errorf("no op %s", op)
}

// do sends a request as the control plane would, and fails the test on an error. After a
// reconfigure request it starts polling the coordinator.
func (w *simRack) do(to wire.Baseboard, body any) {
	w.t.Helper()
	var reply any
	if err := w.request(context.Background(), to, "", body, &reply); err != nil {
		w.t.Fatalf("%v: %v", to, err)
	}
	if o, ok := body.(quorum.Reconfigure); ok {
		w.startPolling(to, o)
		if o.LastCommittedEpoch != nil { // allow time to recover the previous secret and receive the next poll
			time.Sleep(retryMin)
		}
	}
}

// startPolling polls a coordinator's status periodically, as the control plane does, until the next
// call of startPolling or stopPolling. A coordinator distributes shares only while it is polled.
func (w *simRack) startPolling(to wire.Baseboard, o quorum.Reconfigure) {
	w.stopPolling()
	ctx, cancel := context.WithCancel(context.Background())
	w.stopPolling = cancel
	go func() {
		for ctx.Err() == nil {
			pollCtx, end := context.WithTimeout(ctx, pollValidity)
			poll, status := wire.SledEpoch{RackID: o.RackID, Epoch: o.Epoch}, quorum.CoordinatorStatus{}
			if w.request(pollCtx, to, wire.SledCoordinatorStatus, poll, &status) == nil && status.Answered != 0 {
				poll.Answered = status.Answered
				_ = w.request(pollCtx, to, wire.SledCoordinatorStatus, poll, nil)
			}
			end()
			select {
			case <-ctx.Done():
			case <-time.After(retryMin):
			}
		}
	}()
}

// acked returns the numbers of the sleds that have acknowledged their share, such as "124", or the
// error code of the status request. It polls twice, because the first poll may resume a paused
// coordinator, and waits in between for the coordinator to become idle.
func (w *simRack) acked(coordinator wire.Baseboard) string {
	w.t.Helper()
	var status quorum.CoordinatorStatus
	_ = w.request(context.Background(), coordinator, wire.SledCoordinatorStatus, nil, &status)
	synctest.Wait()
	status = quorum.CoordinatorStatus{}
	if err := w.request(context.Background(), coordinator, wire.SledCoordinatorStatus, nil, &status); err != nil {
		return string(code(err))
	}
	var out []string
	for _, b := range status.AckedPrepares {
		out = append(out, fmt.Sprint(sledNumber(b)))
	}
	return strings.Join(out, "")
}

func (w *simRack) commit(epoch uint64, sleds ...wire.Baseboard) {
	w.t.Helper()
	for _, b := range sleds {
		w.do(b, quorum.Commit{RackID: rack, Epoch: epoch})
	}
}

// unlock recovers the rack secret from the state file of b and the other members' shares.
func (w *simRack) unlock(b wire.Baseboard) (Unlocked, error) {
	s, err := loadState(w.dirs[b], b)
	if err != nil {
		w.t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return s.unlock(ctx, w.request)
}

// runScenario runs a test in a synctest bubble with n sleds. It then checks two invariants: each
// epoch had only one configuration, and no secret was logged.
func runScenario(t *testing.T, n int, scenario func(t *testing.T, w *simRack)) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimRack(t, n)
		scenario(t, w)
		w.mu.Lock()
		for epoch, configs := range w.seen {
			if len(configs) > 1 {
				t.Errorf("sleds saw %d configurations for epoch %d", len(configs), epoch)
			}
		}
		w.mu.Unlock()
		w.stop()
		for b, dir := range w.dirs {
			s, err := loadState(dir, b)
			if err != nil {
				t.Fatal(err)
			}
			assertNoSecrets(t, w.log.String(), s)
		}
	})
}
