package acceptance

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/nats-io/nats.go"

	"muster/internal/network"
	"muster/runtime/natstest"
	"muster/wire"
)

// This file checks that declare's set and view ops on one hive are linearizable, using the
// porcupine checker.

var linearAgents = []string{"a", "b", "c"}

// hiveState is the model's state: the revision of the hive's declaration and the states of
// linearAgents.
type hiveState struct {
	revision uint64
	agents   [3]wire.State
}

// declareInput is one request: a view, or a set of one agent with an optional if_revision.
type declareInput struct {
	set        bool
	agent      int
	state      wire.State
	ifRevision uint64 // 0 for an unconditional set
}

// declareOutput is the reply to a declareInput. After a RevisionMismatch it holds only the current
// revision.
type declareOutput struct {
	mismatch bool
	changed  bool
	hiveState
}

// declareModel is the sequential specification of set and view. Concurrent requests may be written
// as one revision. A set that changes nothing then gets the revision of that write, which may be
// later than the revision at which it took effect.
func declareModel(first hiveState) porcupine.Model {
	return porcupine.Model{
		Init: func() any { return first },
		Step: func(state, input, output any) (bool, any) {
			current, in, out := state.(hiveState), input.(declareInput), output.(declareOutput)
			switch {
			case !in.set:
				return out.hiveState == current, current
			case out.mismatch:
				return in.ifRevision != 0 && in.ifRevision != current.revision && out.revision == current.revision, current
			case in.ifRevision != 0 && in.ifRevision != current.revision:
				return false, current
			case !out.changed:
				return current.agents[in.agent] == in.state && out.revision >= current.revision, current
			case current.agents[in.agent] == in.state, out.revision < current.revision, out.revision == in.ifRevision:
				return false, current
			}
			current.revision, current.agents[in.agent] = out.revision, in.state
			return true, current
		},
		DescribeOperation: func(input, output any) string { return fmt.Sprintf("%+v → %+v", input, output) },
	}
}

func TestLinearizable(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		a, b := startReplicaPair(t, s.URL(), s.URL())
		checkLinearizable(t, connectCaller(t, s.URL(), a, b), a, b, 3, nil)
	})
}

// checkLinearizable runs eight clients against one hive at a time, through both replicas, and
// checks their history against the model. If disturb is not nil, it is called while the clients
// run.
func checkLinearizable(t *testing.T, nc *nats.Conn, a, b *replica, hives int, disturb func()) {
	const clients, each = 8, 40
	for h := range hives {
		hive := fmt.Sprintf("h%d", h)
		d := mustRequest(t, nc, a.subject("apply."+hive), `{"agents":{"a":{"state":"up"},"b":{"state":"up"},"c":{"state":"up"}}}`).mustSucceed(t)
		first := hiveState{d.Revision, [3]wire.State{"up", "up", "up"}}
		began := time.Now()
		histories := make([][]porcupine.Operation, clients)
		errs := make([]error, clients)
		var wg sync.WaitGroup
		for id := range clients {
			wg.Go(func() {
				c := linearClient{
					nc: nc, via: []*replica{a, b}, hive: hive, id: id, seen: first.revision, retries: !network.Replaced(),
					rand: rand.New(rand.NewPCG(uint64(h), uint64(id))),
				}
				histories[id], errs[id] = c.run(each, began)
			})
		}
		if disturb != nil {
			disturb()
		}
		wg.Wait()
		var all []porcupine.Operation
		for id, history := range histories {
			if errs[id] != nil {
				t.Fatalf("hive %s, client %d: %v", hive, id, errs[id])
			}
			all = append(all, history...)
		}
		checkOneStatePerRevision(t, all)
		changes := 0
		for _, o := range all {
			if o.Output.(declareOutput).changed {
				changes++
			}
		}
		if changes < each {
			t.Errorf("hive %s: only %d of %d requests changed anything", hive, changes, len(all))
		}
		if got := porcupine.CheckOperationsTimeout(declareModel(first), all, recoveryLimit); got != porcupine.Ok {
			t.Errorf("hive %s: %d operations are %s, not linearizable", hive, len(all), got)
		}
	}
}

// checkOneStatePerRevision checks that all replies with the same revision contain the same state.
func checkOneStatePerRevision(t *testing.T, all []porcupine.Operation) {
	t.Helper()
	seen := map[uint64]hiveState{}
	for _, o := range all {
		out := o.Output.(declareOutput)
		if out.mismatch {
			continue
		}
		if other, ok := seen[out.revision]; ok && other != out.hiveState {
			t.Errorf("two records at one revision: %+v and %+v", other, out.hiveState)
		}
		seen[out.revision] = out.hiveState
	}
}

// linearClient sends random requests, one at a time.
type linearClient struct {
	nc      *nats.Conn
	via     []*replica
	hive    string
	id      int
	rand    *rand.Rand
	seen    uint64        // the latest revision it received
	retries bool          // retry after retryable errors, with the same request id
	stats   *requestStats // if nil, a missing reply is an error and is not retried
}

func (c *linearClient) run(n int, began time.Time) (history []porcupine.Operation, err error) {
	for i := range n {
		in := declareInput{set: c.rand.IntN(10) < 7}
		if in.set {
			in.agent, in.state = c.rand.IntN(3), []wire.State{"up", "offline", "paused"}[c.rand.IntN(3)]
			if c.rand.IntN(3) == 0 {
				in.ifRevision = c.seen
			}
		}
		o := porcupine.Operation{ClientId: c.id, Input: in, Call: historyTime(began)}
		out, err := c.send(in, fmt.Sprintf("%d-%d", c.id, i))
		if err != nil {
			return nil, fmt.Errorf("%+v: %w", in, err)
		}
		o.Output, o.Return = out, historyTime(began)
		c.seen = out.revision
		history = append(history, o)
	}
	return history, nil
}

func (c *linearClient) send(in declareInput, id string) (declareOutput, error) {
	op, body := "view."+c.hive, ""
	if in.set {
		op = "set." + c.hive + "." + linearAgents[in.agent]
		body = stateBody(string(in.state))
		if in.ifRevision != 0 {
			body = fmt.Sprintf(`{"state":%q,"if_revision":%d}`, in.state, in.ifRevision)
		}
	}
	var headers []string
	if c.retries || c.id%2 == 0 {
		headers = []string{"Muster-Request-Id", id}
	}
	for end := time.Now().Add(c.stats.retryLimit()); ; <-time.After(20 * time.Millisecond) {
		a, err := c.stats.request(c.nc, startLimit, c.via[c.rand.IntN(len(c.via))].subject(op), body, headers...)
		switch {
		case err != nil && c.stats != nil && time.Now().Before(end):
		case err != nil:
			return declareOutput{}, err
		case a.failure == nil:
			out := declareOutput{changed: a.decl.Changed, hiveState: hiveState{revision: a.decl.Revision}}
			for i, name := range linearAgents {
				out.agents[i] = a.decl.Agents[name].State
			}
			return out, nil
		case a.failure.Code == wire.RevisionMismatch:
			return declareOutput{mismatch: true, hiveState: hiveState{revision: uint64(intDetail(*a.failure, "revision"))}}, nil
		case !c.retries || !a.failure.Retryable || time.Now().After(end):
			return declareOutput{}, fmt.Errorf("%s", a.raw)
		}
	}
}

var historyTicks atomic.Int64

// historyTime is the timestamp of a call or return in a history. It adds a counter to the clock,
// because in fake time all operations would otherwise appear concurrent.
func historyTime(began time.Time) int64 { return time.Since(began).Nanoseconds() + historyTicks.Add(1) }
