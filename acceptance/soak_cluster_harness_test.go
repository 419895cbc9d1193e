package acceptance

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime/natstest"
	"muster/wire"
)

// clusterFaultTest is the state of TestClusterFaults: three NATS servers, two Muster replicas, and the
// client workloads that run while faults are injected.
type clusterFaultTest struct {
	t        *testing.T
	servers  []*natsProcess
	replicas [2]*program
	conns    []*nats.Conn
	url      string // URLs of all servers
	stats    *requestStats
	probe    *probe
	fleet    *sledFleet // only for its log and for checking the racks' stored history

	ctx    context.Context // canceled to stop the workloads
	stop   context.CancelFunc
	wg     sync.WaitGroup
	broken atomic.Bool // a workload has failed

	lossyWindows []window                 // periods in which requests may go unanswered
	injected     map[string]int           // number of injections, by fault name
	writeGaps    map[string]time.Duration // longest time without a successful write, by fault name
	lookupGaps   map[string]time.Duration // longest time without a successful lookup, by fault name

	callers         []*retryingCaller
	renewer         leaseRenewer
	triggered       int // number of triggers published
	fullBucketHives int // number of hives that fillBucket has tried to declare
	events          int // number of events that checkEvents read
	repeatedEvents  int // how many of them were repeats

	mu                            sync.Mutex
	histories, operations, joined int // histories checked, their operations, and racks joined
}

func startClusterFaultTest(t *testing.T) *clusterFaultTest {
	t.Helper()
	w := &clusterFaultTest{
		t: t, servers: startServers(t, 3, deployedPings(t)...), stats: newRequestStats(), injected: map[string]int{},
		writeGaps: map[string]time.Duration{}, lookupGaps: map[string]time.Duration{},
	}
	w.url = joinURLs(w.servers)
	for i := range w.replicas {
		w.replicas[i] = w.startReplica()
	}
	// Each connection has the URLs of all servers, rotated so that the connections start on
	// different servers.
	for i := range 4 {
		urls := make([]string, len(w.servers))
		for j := range urls {
			urls[j] = w.servers[(i+j)%len(urls)].url
		}
		w.conns = append(w.conns, natstest.Connect(t, strings.Join(urls, ","), nats.DontRandomize(), nats.PingInterval(time.Second)))
	}
	w.fleet = &sledFleet{t: t, nc: w.conns[0], log: &syncBuffer{}}
	w.probe = &probe{test: w}
	w.ctx, w.stop = context.WithCancel(context.Background())
	t.Cleanup(func() {
		w.stop()
		w.wg.Wait()
	})
	return w
}

// deployedPings returns the ping settings of deploy/nats/cluster.conf. They decide when a server
// drops a silent client or route.
func deployedPings(t *testing.T) []string {
	t.Helper()
	conf, err := os.ReadFile("../deploy/nats/cluster.conf")
	settings := regexp.MustCompile(`(?m)^ping_(interval|max):.*$`).FindAllString(string(conf), -1)
	if len(settings) != 2 {
		t.Fatalf("want ping_interval and ping_max in cluster.conf, got %q (%v)", settings, err)
	}
	return settings
}

// explainFailure logs the servers' queue interest if the test has failed. It must run before the
// test's cleanup, which stops the processes.
func (w *clusterFaultTest) explainFailure() {
	if w.failed() {
		summary, _ := queueInterest(w.servers)
		w.t.Log(summary)
	}
}

// startReplica starts a replica that serves all functions, and waits until it is ready. Readiness
// needs a working events stream, which can take a while after a server has died.
func (w *clusterFaultTest) startReplica() *program {
	w.t.Helper()
	return w.startReplicaAt(w.url)
}

func (w *clusterFaultTest) startReplicaAt(url string) *program {
	w.t.Helper()
	p := launch(w.t, "serve", "--nats", url, "--http", "127.0.0.1:0", "--replicas", "3")
	natstest.Eventually(w.t, recoveryLimit, "a replica is ready", func() bool { return readyLine.MatchString(p.out.String()) || !p.running() })
	p.waitReady()
	return p
}

// nc returns one of the client connections. Any i is valid.
func (w *clusterFaultTest) nc(i int) *nats.Conn { return w.conns[i%len(w.conns)] }

// startWorkload runs work on a new goroutine. An error from it fails the test.
func (w *clusterFaultTest) startWorkload(name string, work func() error) {
	w.wg.Go(func() {
		if err := work(); err != nil {
			w.broken.Store(true)
			w.t.Errorf("%s: %v", name, err)
		}
	})
}

// loop calls f with 0, 1, …, pausing between calls, until f fails or the workloads are stopped.
func (w *clusterFaultTest) loop(pause time.Duration, f func(n int) error) error {
	for n := 0; ; n++ {
		if err := f(n); err != nil {
			return err
		}
		select {
		case <-w.ctx.Done():
			return nil
		case <-time.After(pause):
		}
	}
}

func (w *clusterFaultTest) failed() bool { return w.broken.Load() || w.t.Failed() }

// workloadsStarted reports whether the workloads have checked several histories, joined a rack and
// completed a lookup.
func (w *clusterFaultTest) workloadsStarted() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.histories > 2 && w.joined > 0 && w.renewer.lookups.Load() > 0
}

// stopWorkloads stops the workloads and waits for their current iterations to finish.
func (w *clusterFaultTest) stopWorkloads() {
	w.stop()
	w.wg.Wait()
}

// check verifies the replies, the stored records and the events after the workloads have stopped.
func (w *clusterFaultTest) check() {
	t := w.t
	w.stats.mu.Lock()
	malformed := errors.Join(w.stats.malformed...)
	w.stats.mu.Unlock()
	if malformed != nil {
		t.Errorf("malformed replies: %v", malformed)
	}
	for i, u := range w.stats.unansweredOutside(w.lossyWindows) {
		if i == 10 {
			t.Error("and more")
			break
		}
		t.Errorf("no reply outside a lossy fault: %v", u)
	}
	kv := wantedBucket(t, w.nc(0))
	for _, c := range w.callers {
		c.check(t, kv)
	}
	for _, rack := range []string{"a", "b"} {
		w.fleet.checkHistory(rack)
	}
	w.checkEvents()
}

// checkEvents reads the whole events stream. Every revision must have its event, in order, and
// every trigger must have been applied once.
func (w *clusterFaultTest) checkEvents() {
	t, b := w.t, newTriggerClient(w.t, w.url)
	natstest.Eventually(t, recoveryLimit, "all triggers are done", func() bool { return b.pending() == 0 })
	if dead := b.deadLetters(); len(dead) > 0 {
		t.Errorf("%d triggers were dead-lettered, the first with %v", len(dead), dead[0].Header)
	}
	kv, events := wantedBucket(t, w.nc(0)), watchEvents(t, w.url)
	natstest.Eventually(t, recoveryLimit, "all events are read", func() bool {
		n := 0
		events.mu.Lock()
		for _, count := range events.count {
			n += count
		}
		events.mu.Unlock()
		w.events = n
		return uint64(n) >= b.state(wire.StreamEvents).Msgs
	})
	events.mu.Lock()
	for _, n := range events.repeated { // all writers have stopped
		w.repeatedEvents += n
	}
	if events.withIDs > 0 {
		t.Errorf("%d events have a message id, with which the server can lose them", events.withIDs)
	}
	events.mu.Unlock()
	last := kv.lastMessage("probe").Sequence
	events.waitRevision("muster.event.hive.probe", last)
	for _, c := range w.callers {
		subject := "muster.event.hive." + c.hive
		events.waitRevision(subject, kv.lastMessage(c.hive).Sequence)
		if n := events.uniqueCount(subject); n != len(c.acked) {
			t.Errorf("hive %s: %d events of %d changes", c.hive, n, len(c.acked))
		}
	}
	for hive := 0; hive*triggersPerHive < w.triggered; hive++ {
		name := fmt.Sprintf("triggered%d", hive)
		want := min(triggersPerHive, w.triggered-hive*triggersPerHive)
		events.waitRevision("muster.event.hive."+name, kv.lastMessage(name).Sequence)
		if n := events.changeCount("muster.event.hive." + name); n != want {
			t.Errorf("hive %s: %d changes by %d triggers", name, n, want)
		}
		if d := mustRequest(t, w.nc(0), "muster.declare.view."+name, "").mustSucceed(t); len(d.Agents) != want {
			t.Errorf("hive %s: %d agents by %d triggers", name, len(d.Agents), want)
		}
	}
}

// report logs the statistics of the run.
func (w *clusterFaultTest) report() {
	w.t.Logf("%v", w.stats)
	w.t.Logf("%d lookups, %d of them stale", w.renewer.lookups.Load(), w.renewer.stale.Load())
	w.t.Logf("%d histories with %d operations are linearizable, %d racks joined", w.histories, w.operations, w.joined)
	total := 0
	var names []string
	for name, n := range w.injected {
		total += n
		names = append(names, name)
	}
	slices.Sort(names)
	w.t.Logf("%d faults:", total)
	for _, name := range names {
		w.t.Logf("%4d × %-34s longest without a write %v, without a lookup %v", w.injected[name], name,
			w.writeGaps[name].Round(time.Millisecond), w.lookupGaps[name].Round(time.Millisecond))
	}
	acked := 0
	for _, c := range w.callers {
		acked += len(c.acked)
	}
	if !w.t.Failed() {
		w.t.Logf("%d changes acknowledged on hives of their own, %d triggers: 0 lost, 0 applied twice", acked, w.triggered)
		w.t.Logf("%d events: 0 missing, %d repeated by a new leader", w.events, w.repeatedEvents)
	}
}
