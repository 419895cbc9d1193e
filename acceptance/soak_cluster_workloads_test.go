package acceptance

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/anishathalye/porcupine"

	"muster/edge/sled"
	"muster/functions/join"
	"muster/runtime"
	"muster/wire"
)

// This file holds the client workloads that TestClusterFaults runs while it injects faults. Each workload
// loops until the test stops it, and returns an error if Muster violates a guarantee.

// checkHistory returns an error unless the operations are linearizable under model.
func (w *clusterFaultTest) checkHistory(what string, model porcupine.Model, all []porcupine.Operation) error {
	if got := porcupine.CheckOperationsTimeout(model, all, 30*time.Second); got != porcupine.Ok {
		slices.SortFunc(all, func(a, b porcupine.Operation) int { return cmp.Compare(a.Call, b.Call) })
		text := ""
		for _, o := range all {
			text += fmt.Sprintf("\n%v to %v, caller %d: %s", time.Duration(o.Call), time.Duration(o.Return), o.ClientId, model.DescribeOperation(o.Input, o.Output))
		}
		return fmt.Errorf("%s: %d operations are %s, not linearizable:%s", what, len(all), got, text)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.histories++
	w.operations += len(all)
	return nil
}

// declareWorkload runs four clients that set and view the agents of one hive, and checks their
// history. Each iteration uses a new hive.
func (w *clusterFaultTest) declareWorkload() error {
	return w.loop(20*time.Millisecond, func(n int) error {
		hive := fmt.Sprintf("shared%d", n)
		a, err := w.stats.requestUntilFinal(w.nc(n), "muster.declare.apply."+hive, `{"agents":{"a":{"state":"up"},"b":{"state":"up"},"c":{"state":"up"}}}`, wire.HeaderRequestID, "first")
		if err != nil || a.failure != nil {
			return fmt.Errorf("%s: %w %s", hive, err, a.raw)
		}
		first, began := hiveState{a.decl.Revision, [3]wire.State{"up", "up", "up"}}, time.Now()
		histories, errs := make([][]porcupine.Operation, 4), make([]error, 4)
		var wg sync.WaitGroup
		for id := range histories {
			wg.Go(func() {
				c := linearClient{
					nc: w.nc(id), via: []*replica{{name: wire.Declare}}, hive: hive, id: id, seen: first.revision, retries: true, stats: w.stats,
					rand: rand.New(rand.NewPCG(uint64(n), uint64(id))),
				}
				histories[id], errs[id] = c.run(25, began)
			})
		}
		wg.Wait()
		if err := errors.Join(errs...); err != nil {
			return fmt.Errorf("%s: %w", hive, err)
		}
		return w.checkHistory(hive, declareModel(first), slices.Concat(histories...))
	})
}

// leaseWorkload runs four clients that compete for the lease of one backend, and checks their
// history. Each iteration uses a new backend.
func (w *clusterFaultTest) leaseWorkload() error {
	return w.loop(20*time.Millisecond, func(n int) error {
		backend := fmt.Sprintf("b%d", n)
		all, err := runLeaseClients(w.nc(n), w.stats, backend, 4, 12)
		if err != nil {
			return fmt.Errorf("%s: %w", backend, err)
		}
		return w.checkHistory("backend "+backend, leaseModel, all)
	})
}

// retryWorkload returns a workload that runs a retryingCaller on its own hive. After a missing
// reply, that caller makes a newer change and then retries the old request.
func (w *clusterFaultTest) retryWorkload(i int) func() error {
	c := &retryingCaller{nc: w.nc(i), hive: fmt.Sprintf("own%d", i), stats: w.stats}
	w.callers = append(w.callers, c)
	return func() error { return w.loop(50*time.Millisecond, c.round) }
}

// joinWorkload returns a workload that starts three sleds, and repeatedly joins them into a rack,
// checks the result and resets the rack.
func (w *clusterFaultTest) joinWorkload(rack string) func() error {
	return func() error {
		serials := []string{rack + "1", rack + "2", rack + "3"}
		log := slog.New(slog.NewTextHandler(w.fleet.log, nil))
		run, stop := context.WithCancel(context.Background())
		var sleds sync.WaitGroup
		defer sleds.Wait()
		defer stop()
		for _, serial := range serials {
			bus, err := runtime.Connect(runtime.Options{Name: "sled " + serial, Dial: runtime.URL(w.url), Log: log})
			if err != nil {
				return err
			}
			c := sled.Config{Baseboard: baseboard(serial), Dir: w.t.TempDir(), Bus: bus, Log: log, Output: w.fleet.log}
			sleds.Go(func() {
				if err := sled.Run(run, c); err != nil {
					w.t.Errorf("sled %s: %v", serial, err)
				}
				end, cancel := context.WithTimeout(context.Background(), startLimit)
				defer cancel()
				_ = bus.Close(end) // no requests are outstanding
			})
		}
		return w.loop(50*time.Millisecond, func(n int) error {
			if n > 0 {
				// With an id, an attempt that a frozen server delivers late does not reset the next join.
				a, err := w.stats.requestUntilFinal(w.nc(n), "muster.join.reset."+rack, `{"confirm":"`+rack+`"}`, wire.HeaderRequestID, fmt.Sprint("reset-", n))
				if err != nil || a.failure != nil && a.failure.Code != wire.RackNotFound {
					return fmt.Errorf("reset: %w %s", err, a.raw)
				}
			}
			all, completed, err := w.runJoinClients(rack, serials...)
			if err != nil {
				return err
			}
			for _, serial := range serials {
				a, err := w.stats.requestUntilFinal(w.nc(n), wire.SledSubject(baseboard(serial), wire.SledIdentity), "")
				var id wire.Identity
				if err == nil {
					err = json.Unmarshal(a.raw, &id)
				}
				if err != nil || id.CommittedEpoch == nil || !id.Started || id.NetworkGeneration != completed {
					return fmt.Errorf("generation %d completed, but sled %s is %s: %w", completed, serial, a.raw, err)
				}
			}
			if err := w.checkHistory("rack "+rack, rackModel, all); err != nil {
				return err
			}
			a, err := w.stats.requestUntilFinal(w.nc(n), "muster.join.status."+rack, "")
			var s join.Status
			if err == nil {
				err = json.Unmarshal(a.raw, &s)
			}
			if err != nil || s.State != join.Completed || s.Generation != completed {
				return fmt.Errorf("generation %d completed, but the status is %s: %w", completed, a.raw, err)
			}
			w.mu.Lock()
			w.joined++
			w.mu.Unlock()
			return nil
		})
	}
}

// leaseRenewer is the state of a backend that renews its lease every second. renewWorkload and
// lookupWorkload share it.
type leaseRenewer struct {
	visibleFrom atomic.Pointer[time.Time] // from this time on, fresh lookups must list the backend
	validUntil  atomic.Pointer[time.Time] // the lease lasts at least until this time
	lookups     atomic.Int64              // successful lookups
	stale       atomic.Int64              // successful lookups that were marked stale
}

// Timing of the leaseRenewer. Each replica serves lookups from an in-memory copy of the leases.
// Within heartbeatPropagation of a heartbeat, and within registrationPropagation of a registration,
// the copy must either have received it or mark its results as stale.
const (
	renewerTTL              = 20 * time.Second
	heartbeatPropagation    = 5 * time.Second
	registrationPropagation = 4 * time.Second
)

// renewWorkload registers a backend and renews its lease every second. The lease must not expire
// early.
func (w *clusterFaultTest) renewWorkload() error {
	lease := ""
	return w.loop(time.Second, func(n int) error {
		op, body := "heartbeat", fmt.Sprintf(`{"lease":%q}`, lease)
		if lease == "" {
			op, body = "register", fmt.Sprintf(`{"address":"[fd00::7]:80","ttl":"%v"}`, renewerTTL)
		}
		sent := time.Now()
		a, err := w.stats.request(w.nc(n), faultReplyWait, "muster.resolve."+op+".kept.k", body)
		switch {
		case err != nil || a.failure != nil && a.failure.Retryable:
			return nil // retry in the next iteration
		case a.failure != nil && a.failure.Code == wire.LeaseExpired:
			if validUntil := w.renewer.validUntil.Load(); validUntil != nil && sent.Before(*validUntil) {
				return fmt.Errorf("the lease expired %v early: %s", time.Until(*validUntil), a.raw)
			}
			lease = ""
			return nil
		case a.failure != nil:
			return fmt.Errorf("%s: %s", op, a.raw)
		}
		var l wire.Lease
		if err := json.Unmarshal(a.raw, &l); err != nil {
			return err
		}
		if lease == "" {
			visibleFrom := time.Now().Add(registrationPropagation)
			w.renewer.visibleFrom.Store(&visibleFrom)
		}
		lease = l.Lease
		until := sent.Add(renewerTTL)
		w.renewer.validUntil.Store(&until)
		return nil
	})
}

// lookupWorkload returns a workload that looks up the leaseRenewer's service. While the lease is
// valid, every fresh result must list the backend.
func (w *clusterFaultTest) lookupWorkload(i int) func() error {
	return func() error {
		return w.loop(50*time.Millisecond, func(n int) error {
			validUntil, visibleFrom := w.renewer.validUntil.Load(), w.renewer.visibleFrom.Load()
			sent := time.Now()
			a, err := w.stats.request(w.nc(i+n), faultReplyWait, "muster.resolve.lookup.kept", "")
			received := time.Now()
			switch {
			case err != nil || validUntil == nil || a.failure != nil && a.failure.Retryable:
				return nil
			case a.failure != nil:
				return fmt.Errorf("lookup: %s", a.raw)
			}
			var got wire.Answer
			if err := json.Unmarshal(a.raw, &got); err != nil {
				return err
			}
			w.renewer.lookups.Add(1)
			if got.Status == wire.StatusStale {
				w.renewer.stale.Add(1)
			}
			if got.Status == wire.StatusFresh && len(got.Backends) != 1 && sent.After(*visibleFrom) && received.Before(validUntil.Add(-heartbeatPropagation)) {
				return fmt.Errorf("the lease is valid for another %v, but a lookup returned %s", validUntil.Sub(received), a.raw)
			}
			return nil
		})
	}
}

// probe writes and looks up continuously, to measure how long each is unavailable.
type probe struct {
	test    *clusterFaultTest
	writes  gapTracker
	lookups gapTracker
}

// gapTracker tracks the longest time between two successes.
type gapTracker struct {
	mu      sync.Mutex
	last    time.Time
	longest time.Duration
	n       int // total successes; not cleared by reset
}

func (g *gapTracker) recordSuccess() {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	g.longest = max(g.longest, now.Sub(g.last))
	g.last = now
	g.n++
}

// reset starts a new measurement of the longest gap.
func (g *gapTracker) reset() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.longest, g.last = 0, time.Now()
}

func (g *gapTracker) snapshot() (n int, longest time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.n, g.longest
}

func (p *probe) run() error {
	p.writes.reset()
	p.lookups.reset()
	return p.test.loop(50*time.Millisecond, func(n int) error {
		// Probe through several connections in parallel, so that waiting for one lost request does
		// not count as an outage.
		var wg sync.WaitGroup
		for _, nc := range p.test.conns[:3] {
			wg.Go(func() {
				a, err := tryRequest(nc, 300*time.Millisecond, fmt.Sprintf("muster.declare.set.probe.p%d", n%3), stateBody([]string{"up", "paused"}[n/3%2]), wire.HeaderTimeout, "300ms")
				if err == nil && a.failure == nil {
					p.writes.recordSuccess()
				}
			})
			wg.Go(func() {
				a, err := tryRequest(nc, 300*time.Millisecond, "muster.resolve.lookup.kept", "", wire.HeaderTimeout, "300ms")
				if err == nil && a.failure == nil {
					p.lookups.recordSuccess()
				}
			})
		}
		wg.Wait()
		return nil
	})
}
