//go:build faults

package acceptance

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/natstest"
	"muster/wire"
)

// cutLasts is how long a server stays cut off once the others go on without it. It takes itself for the leader of what it
// led for 10 to 20 s, they choose another one after 4 to 9 s: so for a while there are two.
const cutLasts = 5 * time.Second

// cutLeader cuts a server off that leads the declarations, with a replica and a client on either side. On its side nothing
// can be written, and what is read there is no older than what was acknowledged on the other, or is not told.
func (w *whole) cutLeader() {
	s, other := w.servers[0], w.servers[1]
	for _, at := range []*natsProcess{s, other} {
		p := w.replicaAt(at.url)
		defer func() {
			p.signal(syscall.SIGTERM)
			if code := p.waitExit(startLimit); code != 0 {
				w.t.Errorf("exit code %d after SIGTERM", code)
			}
		}()
	}
	c := cutOff{
		inside:  natstest.Connect(w.t, s.url, nats.IgnoreDiscoveredServers()),
		outside: natstest.Connect(w.t, other.url, nats.IgnoreDiscoveredServers()),
	}
	defer c.inside.Close()
	defer c.outside.Close()
	natstest.Eventually(w.t, wholeLimit, "the server leads the declarations", func() bool {
		if leaderOf(w.t, w.nc(0), "KV_muster_wanted") == s.name {
			return true
		}
		_, _ = w.nc(0).Request("$JS.API.STREAM.LEADER.STEPDOWN.KV_muster_wanted", fmt.Appendf(nil, `{"placement":{"preferred":%q}}`, s.name), time.Second)
		return false
	})

	s.cut(true)
	defer func() {
		s.cut(false)
		w.inStep()
		s.waitWhole(len(w.servers))
	}()
	began := time.Now()
	var both sync.WaitGroup
	both.Go(func() {
		for c.since() < cutLasts && time.Since(began) < wholeLimit {
			c.write()
		}
	})
	for c.since() < cutLasts && time.Since(began) < wholeLimit {
		if err := c.read(); err != nil {
			w.t.Error(err)
			break
		}
	}
	both.Wait()
	if c.since() == 0 || c.answers == 0 {
		w.t.Errorf("the others went on for %v, and where the server was cut off %d requests were answered", c.since(), c.answers)
	}
	w.t.Logf("the others went on after %v; where the server was cut off, %d requests were answered, %d of them surely",
		(time.Since(began) - c.since()).Round(time.Millisecond), c.answers, c.sure)
}

// inStep waits until all copies of what is looked at in the end are alike. A server that was cut off says that all is well
// with it until it hears that there is another leader.
func (w *whole) inStep() {
	js, err := jetstream.New(w.nc(1))
	if err != nil {
		w.t.Fatal(err)
	}
	for _, stream := range wholeStreams {
		natstest.Eventually(w.t, wholeLimit, "the copies of "+stream+" are in step", func() bool {
			once, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			s, err := js.Stream(once, stream)
			return err == nil && !slices.ContainsFunc(s.CachedInfo().Cluster.Replicas, func(r *jetstream.PeerInfo) bool {
				return !r.Current || r.Active == 0 || r.Active > 2*time.Second
			})
		})
	}
}

// cutOff is what is told on either side of a cut.
type cutOff struct {
	inside, outside *nats.Conn // where the server is cut off, and where the others are
	answers, sure   int        // inside

	mu         sync.Mutex
	first      time.Time // write outside
	revision   uint64    // the last one there
	registered time.Time // a backend, there
}

// since is for how long the others have gone on without the server.
func (c *cutOff) since() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.first.IsZero() {
		return 0
	}
	return time.Since(c.first)
}

// cutWait is how long one who asks on either side waits: what goes to the other is lost.
const cutWait = 300 * time.Millisecond

// write declares outside, and registers a backend once.
func (c *cutOff) write() {
	a, err := try(c.outside, cutWait, "muster.declare.set.cut.a", state([]string{"up", "paused"}[rand.IntN(2)]), wire.HeaderTimeout, cutWait.String())
	if err != nil || a.failure != nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.revision = a.decl.Revision
	if c.first.IsZero() {
		c.first = time.Now()
	}
	if c.registered.IsZero() {
		a, err := try(c.outside, cutWait, "muster.resolve.register.cut.b", `{"address":"[fd00::8]:80","ttl":"1m"}`, wire.HeaderTimeout, cutWait.String())
		if err == nil && a.failure == nil {
			c.registered = time.Now()
		}
	}
}

// read asks inside, and fails on an answer that is not right and says that it is.
func (c *cutOff) read() error {
	ask := func(subject, body string) (a answer, sure bool) {
		a, err := try(c.inside, cutWait, subject, body, wire.HeaderTimeout, cutWait.String())
		if err != nil {
			return a, false
		}
		c.answers++
		if a.failure != nil && a.failure.Retryable {
			return a, false
		}
		c.sure++
		return a, true
	}
	c.mu.Lock()
	revision, registered := c.revision, c.registered
	c.mu.Unlock()
	if a, sure := ask("muster.declare.view.cut", ""); sure && a.decl.Revision < revision {
		return fmt.Errorf("revision %d was acknowledged, and a view where the old leader is cut off says %s", revision, a.raw)
	}
	if a, sure := ask("muster.declare.set.inside.a", state("up")); sure && (a.failure != nil || a.decl.Changed) { // else it is so already
		return fmt.Errorf("a server that is cut off takes a write: %s", a.raw)
	}
	asked := time.Now()
	a, sure := ask("muster.resolve.lookup.cut", "")
	if !sure || registered.IsZero() || asked.Sub(registered) < 3*time.Second {
		return nil
	}
	var got wire.Answer
	if err := json.Unmarshal(a.raw, &got); err != nil {
		return err
	}
	if got.Status != wire.StatusStale && len(got.Backends) != 1 {
		return fmt.Errorf("a backend was registered %v ago, and a lookup where the old leader is cut off says %s", asked.Sub(registered), a.raw)
	}
	return nil
}
