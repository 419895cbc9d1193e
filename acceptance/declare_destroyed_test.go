package acceptance

import (
	"bytes"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime/natstest"
	"muster/wire"
)

// An agent is destroyed while 16 callers redeclare it through both replicas, half of them with if_revision.
func TestDestroyedStaysDestroyed(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		a, b := startReplicaPair(t, s.URL(), s.URL())
		nc := connectCaller(t, s.URL(), a, b)
		replicas := []*replica{a, b}
		for round := range 6 {
			hive := fmt.Sprintf("h%d", round)
			mustRequest(t, nc, a.subject("create."+hive+".a"), stateBody("up")).mustSucceed(t)
			var destroyed atomic.Bool
			var requests atomic.Int64
			inProgress := make(chan struct{})
			errs := make([]error, 16)
			var wg sync.WaitGroup
			for i := range errs {
				wg.Go(func() {
					c := redeclarer{nc: nc, replica: replicas[i%2], hive: hive, conditional: i%4 > 1, destroyed: &destroyed}
					for n := 0; c.refusals < 5 && errs[i] == nil; n++ {
						errs[i] = c.round(n)
						if requests.Add(1) == int64(len(errs)) {
							close(inProgress)
						}
						if n%20 == 19 { // lets fake time advance
							<-time.After(10 * time.Millisecond)
						}
					}
				})
			}
			<-inProgress
			destroy, err := requestWithRetry(nc, startLimit, replicas[round%2].subject("set."+hive+".a"), stateBody("destroyed"))
			destroyed.Store(true)
			wg.Wait()
			if err != nil {
				t.Fatal(err)
			}
			d := destroy.mustSucceed(t)
			for i, err := range errs {
				if err != nil {
					t.Errorf("round %d, caller %d: %v", round, i, err)
				}
			}
			view := mustRequest(t, nc, replicas[(round+1)%2].subject("view."+hive), "").mustSucceed(t)
			if view.Revision != d.Revision || view.Agents["a"].State != wire.Destroyed {
				t.Errorf("round %d: destroyed at %d, viewed %+v", round, d.Revision, view)
			}
			back := mustRequest(t, nc, replicas[round%2].subject("create."+hive+".a"), stateBody("paused")).mustSucceed(t)
			if !back.Changed || back.Agents["a"].State != wire.Paused {
				t.Errorf("round %d: create does not bring the name back: %+v", round, back)
			}
			if t.Failed() {
				return
			}
		}
	})
}

// redeclarer sets an agent repeatedly.
type redeclarer struct {
	nc          *nats.Conn
	replica     *replica
	hive        string
	conditional bool
	destroyed   *atomic.Bool // the destruction was acknowledged
	refusals    int          // rejections since then
	rev         uint64
}

func (c *redeclarer) round(n int) error {
	body := stateBody([]string{"up", "paused", "offline"}[n%3])
	if c.conditional {
		body = fmt.Sprintf(`{"state":%q,"if_revision":%d}`, []string{"up", "paused", "offline"}[n%3], c.rev)
	}
	known := c.destroyed.Load()
	a, err := requestWithRetry(c.nc, startLimit, c.replica.subject("set."+c.hive+".a"), body)
	switch {
	case err != nil:
		return err
	case a.failure == nil && known:
		return fmt.Errorf("redeclared after destroy was acknowledged, with %s: %s", body, a.raw)
	case a.failure == nil:
		c.rev = a.decl.Revision
	case a.failure.Code == wire.RevisionMismatch && c.conditional:
		c.rev = uint64(intDetail(*a.failure, "revision"))
	case a.failure.Code != wire.AgentDestroyed:
		return fmt.Errorf("%s: %s", body, a.raw)
	}
	if known {
		c.refusals++
	}
	return nil
}

// A replica has read or cached the record, and is delayed before its write. Meanwhile another
// replica destroys the agent. The late write must be refused.
func TestDestroyedStaysDestroyed_LateWrite(t *testing.T) {
	for name, c := range map[string]struct {
		cached, conditional bool
		want                wire.Code
	}{
		"after a read":     {want: wire.AgentDestroyed},
		"with if_revision": {conditional: true, want: wire.RevisionMismatch},
		"from its cache":   {cached: true, want: wire.AgentDestroyed},
	} {
		t.Run(name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) { lateWrite(t, c.cached, c.conditional, c.want) })
		})
	}
}

func lateWrite(t *testing.T, cached, conditional bool, want wire.Code) {
	s := natstest.StartOne(t)
	line := natstest.StartProxy(t, s.URL())
	delayed, other := startReplicaPair(t, line.URL(), s.URL())
	nc := natstest.Connect(t, s.URL())
	rev := wantedBucket(t, nc).put("h1", `{"agents":{"a":{"state":"up"}}}`)
	body := stateBody("paused")
	if conditional {
		body = fmt.Sprintf(`{"state":"paused","if_revision":%d}`, rev)
	}
	// Delay the record that the replica reads or, if it is cached, the request.
	last := `"subject":"` + wire.KeySubject(wire.BucketWanted, "h1")
	if cached {
		mustRequest(t, nc, delayed.subject("set.h1.a"), stateBody("offline")).mustSucceed(t)
		last = "MSG " + delayed.subject("set.h1.a")
	}
	var held atomic.Bool
	line.HoldToClient(func(m []byte) bool {
		if bytes.Contains(m, []byte(last)) {
			held.Store(true)
		}
		return held.Load()
	})
	var late parsedReply
	lateErr := make(chan error, 1)
	go func() {
		var err error
		late, err = tryRequest(nc, startLimit, delayed.subject("set.h1.a"), body)
		lateErr <- err
	}()
	natstest.Eventually(t, startLimit, "the replica is delayed", held.Load)
	d := mustRequest(t, nc, other.subject("set.h1.a"), stateBody("destroyed")).mustSucceed(t)
	line.HoldToClient(nil)
	if err := <-lateErr; err != nil {
		t.Fatal(err)
	}
	late.mustFailWith(t, want)
	view := mustRequest(t, nc, delayed.subject("view.h1"), "").mustSucceed(t)
	if view.Revision != d.Revision || view.Agents["a"].State != wire.Destroyed {
		t.Errorf("destroyed at %d, then viewed %+v", d.Revision, view)
	}
}
