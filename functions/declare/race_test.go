package declare

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"muster/runtime"
	"muster/runtime/store"
	"muster/wire"
)

// replica returns a second instance of the service, with its own store on top of log.
func (r *fixture) replica(log store.Log) *fixture {
	return &fixture{wantedLog: r.wantedLog, reportedLog: r.reportedLog, function: &function{
		declarations: store.New(log, codec, store.Config{EventType: runtime.Wanted.EventType}), declarationBucket: log, reportBucket: r.reportedLog, now: time.Now,
	}}
}

// origin returns the store.Origin of a request with an idempotency key.
func origin(op, hive, agent, id string, s wire.State) store.Origin {
	return store.Origin{RequestID: id, Digest: string(s), MemoKey: wire.IdempotencyKey(op, []string{hive, agent}, id)}
}

// Exactly one of many concurrent creates of an agent, on two replicas, takes effect.
func TestOneOfManyCreatesWins(t *testing.T) {
	const rounds, callers = 100, 32
	r := newFixture()
	replicas := []*fixture{r, r.replica(r.wantedLog)}
	for round := range rounds {
		r.wantedLog.Delete("h", round%2 == 1)
		outcomes := make([]chan outcome, callers)
		states := make([]wire.State, callers)
		for i := range callers {
			states[i] = []wire.State{wire.Up, wire.Offline, wire.Paused}[rand.IntN(3)]
			outcomes[i] = startRequest(t, replicas[i%2].create, &runtime.Request[wire.Set]{
				IDs: []string{"h", "a"}, Body: wire.Set{State: states[i]},
				Origin: origin("create", "h", "a", fmt.Sprintf("r%d-%d", round, i), states[i]),
			})
		}
		winner, made := -1, wire.State("")
		for i, a := range outcomes {
			d, err := awaitReply(t, a)
			switch {
			case err != nil:
				t.Fatalf("round %d: %v", round, err)
			case d.Changed && winner >= 0:
				t.Fatalf("round %d: created by %d and by %d", round, winner, i)
			case d.Changed:
				winner, made = i, states[i]
			}
		}
		d, err := call(t, r.view, struct{}{}, "h")
		if err != nil || winner < 0 || d.Agents["a"].State != made || len(d.Agents) != 1 {
			t.Fatalf("round %d: winner %d made it %s, stored is %+v, %v", round, winner, made, d, err)
		}
	}
}

func TestConcurrentWriters_AllSucceedAndNoChangeIsLost(t *testing.T) {
	const callers = 64
	r := newFixture()
	replicas := []*fixture{r, r.replica(r.wantedLog)}
	var outcomes []chan outcome
	for i := range callers {
		outcomes = append(outcomes, startRequest(t, replicas[i%2].set, &runtime.Request[wire.Set]{
			IDs: []string{"h", fmt.Sprint("a", i)}, Body: wire.Set{State: wire.Up},
		}))
	}
	for i, a := range outcomes {
		d, err := awaitReply(t, a)
		if err != nil || !d.Changed || d.Agents[fmt.Sprint("a", i)].State != wire.Up {
			t.Fatalf("caller %d: %+v, %v", i, d, err)
		}
	}
	if d, err := call(t, r.view, struct{}{}, "h"); err != nil || len(d.Agents) != callers {
		t.Errorf("%d of %d agents are stored, %v", len(d.Agents), callers, err)
	}
}

// blockedWriteLog delays writes until open is closed, to simulate a suspended replica.
type blockedWriteLog struct {
	*store.Memory
	arrived chan struct{} // receives a value for each blocked write
	open    chan struct{}
}

func (g blockedWriteLog) waitUntilOpen() {
	g.arrived <- struct{}{}
	<-g.open
}

func (g blockedWriteLog) Write(ctx context.Context, entries []store.Entry) (uint64, error) {
	g.waitUntilOpen()
	return g.Memory.Write(context.WithoutCancel(ctx), entries)
}

func (g blockedWriteLog) Send(e store.Entry, callback func(uint64, error)) {
	go func() {
		g.waitUntilOpen()
		g.Memory.Send(e, callback)
	}()
}

// A write that a suspended replica prepared before a destroy must not take effect after it.
func TestSuspendedReplicaDoesNotUndoADestroy(t *testing.T) {
	for _, ifRevision := range []bool{false, true} {
		for _, withID := range []bool{false, true} {
			r := newFixture()
			base := r.mustSet(t, "h", "a", wire.Up).Revision
			gate := blockedWriteLog{r.wantedLog, make(chan struct{}, 100), make(chan struct{})}
			stopped := r.replica(gate)
			request := &runtime.Request[wire.Set]{IDs: []string{"h", "a"}, Body: wire.Set{State: wire.Paused}}
			if ifRevision {
				request.Body.IfRevision = &base
			}
			if withID {
				request.Origin = origin("set", "h", "a", "r1", wire.Paused)
			}
			late := startRequest(t, stopped.set, request)
			<-gate.arrived
			r.mustSet(t, "h", "a", wire.Destroyed)
			close(gate.open)
			d, err := awaitReply(t, late)
			want := wire.AgentDestroyed
			if ifRevision {
				want = wire.RevisionMismatch
			}
			if err == nil || err.Code != want {
				t.Errorf("if_revision %v, id %v: %+v, %v, want %s", ifRevision, withID, d, err, want)
			}
			if value, _ := r.stored(t, "h"); value != `{"agents":{"a":{"state":"destroyed"}}}` {
				t.Errorf("if_revision %v, id %v: stored is %s", ifRevision, withID, value)
			}
		}
	}
}

// No concurrent set succeeds after a destroy was acknowledged.
func TestDestroyedStaysDestroyed(t *testing.T) {
	const callers = 16
	r := newFixture()
	replicas := []*fixture{r, r.replica(r.wantedLog)}
	for round := range 20 {
		name := fmt.Sprint("a", round)
		r.mustSet(t, "h", name, wire.Up)
		var stop sync.WaitGroup
		done := make(chan struct{})
		for i := range callers {
			stop.Go(func() {
				me := replicas[i%2]
				for after := 0; after < 3; {
					select {
					case <-done:
						after++
					default:
					}
					body := wire.Set{State: []wire.State{wire.Up, wire.Paused, wire.Offline}[i%3]}
					if i%4 == 0 {
						d, err := call(t, me.view, struct{}{}, "h")
						if err != nil {
							t.Errorf("view: %v", err)
							return
						}
						body.IfRevision = &d.Revision
					}
					switch d, err := call(t, me.set, body, "h", name); {
					case err == nil && after > 0:
						t.Errorf("a set succeeded after the destroy: %+v", d)
						return
					case err != nil && err.Code != wire.AgentDestroyed && err.Code != wire.RevisionMismatch:
						t.Errorf("redeclare: %v", err)
						return
					}
				}
			})
		}
		if d, err := call(t, replicas[round%2].set, wire.Set{State: wire.Destroyed}, "h", name); err != nil || !d.Changed {
			t.Errorf("destroy: %+v, %v", d, err)
		}
		close(done)
		stop.Wait()
		if d, err := call(t, r.create, wire.Set{State: wire.Up}, "h", name); err != nil || !d.Changed || d.Agents[name].State != wire.Up {
			t.Errorf("create after the destroy: %+v, %v", d, err)
		}
	}
}
