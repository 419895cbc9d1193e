package acceptance

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/natstest"
	"muster/wire"
)

// fault is a failure that TestClusterFaults injects into a cluster of three NATS servers and two Muster
// replicas.
type fault struct {
	name   string
	lossy  bool                    // requests may go unanswered, because their handler is dead or unreachable
	inject func(*clusterFaultTest) // causes the failure and repairs it before returning
}

// faults is the order of the first pass. Only one server restarts before the leader's server is
// frozen, because a restart clears the wrong queue interest that earlier faults may have left.
var faults = []fault{
	{"rolling restart of replicas", false, (*clusterFaultTest).restartReplicas},
	{"leaders step down", false, (*clusterFaultTest).stepDown},
	{"a client reads too slowly", false, (*clusterFaultTest).slowConsumer},
	{"records and requests too large", false, (*clusterFaultTest).sendOversized},
	// This is the first lossy fault, while the client connections are still spread over all servers.
	{"leader's server partitioned", true, (*clusterFaultTest).partitionLeader},
	{"replica killed", true, func(w *clusterFaultTest) { w.killReplica(0) }},
	{"replica frozen and flooded", true, func(w *clusterFaultTest) { w.freezeReplica(1) }},
	{"server killed", true, func(w *clusterFaultTest) { w.killServer(0) }},
	{"leader's server frozen", true, (*clusterFaultTest).freezeLeader},
	{"bucket full", false, (*clusterFaultTest).fillBucket},
	{"server killed", true, func(w *clusterFaultTest) { w.killServer(1) }},
	{"server killed", true, func(w *clusterFaultTest) { w.killServer(2) }},
}

// calmPeriod follows each lossy fault. Every request that is sent in it must be answered.
const calmPeriod = 2 * time.Second

// inject runs one fault, waits until writes and lookups succeed again, and records how long each
// was unavailable. It fails the test if a request is lost outside a lossy fault.
func (w *clusterFaultTest) inject(f fault) {
	w.t.Helper()
	w.probe.writes.reset()
	w.probe.lookups.reset()
	began := time.Now()
	f.inject(w)
	w.waitProgress(10)
	if f.lossy {
		w.lossyWindows = append(w.lossyWindows, window{began, time.Now()})
	}
	_, writes := w.probe.writes.snapshot()
	_, lookups := w.probe.lookups.snapshot()
	w.injected[f.name]++
	w.writeGaps[f.name], w.lookupGaps[f.name] = max(w.writeGaps[f.name], writes), max(w.lookupGaps[f.name], lookups)
	w.t.Logf("%s: from %s to %s, longest without a write %v, without a lookup %v", f.name, began.Format(clockFormat),
		time.Now().Format(clockFormat), writes.Round(time.Millisecond), lookups.Round(time.Millisecond))
	if f.lossy {
		<-time.After(calmPeriod)
	}
	// A lost request ends only after faultReplyWait. Without this wait it would overlap the next lossy
	// fault, which would excuse it and might restart the server that is at fault.
	now := time.Now()
	natstest.Eventually(w.t, recoveryLimit, "earlier requests have ended", func() bool { return !w.stats.waitingOutside(w.lossyWindows, now) })
	if len(w.stats.unansweredOutside(w.lossyWindows)) > 0 {
		w.t.Errorf("requests were lost after the fault %q", f.name)
	}
	if summary, consistent := queueInterest(w.servers); !consistent {
		w.t.Log(summary)
	}
}

// waitProgress waits until the probe has completed n more writes and n more lookups.
func (w *clusterFaultTest) waitProgress(n int) {
	w.t.Helper()
	writes, _ := w.probe.writes.snapshot()
	lookups, _ := w.probe.lookups.snapshot()
	natstest.Eventually(w.t, recoveryLimit, "writes and lookups work", func() bool {
		nowWrites, _ := w.probe.writes.snapshot()
		nowLookups, _ := w.probe.lookups.snapshot()
		return w.failed() || nowWrites >= writes+n && nowLookups >= lookups+n
	})
}

func (w *clusterFaultTest) killReplica(i int) {
	w.replicas[i].signal(syscall.SIGKILL)
	w.replicas[i].waitExit(startLimit)
	w.waitProgress(10)
	w.replicas[i] = w.startReplica()
}

func (w *clusterFaultTest) restartReplicas() {
	for i, p := range w.replicas {
		p.signal(syscall.SIGTERM)
		if code := p.waitExit(startLimit); code != 0 {
			w.t.Errorf("exit code %d after SIGTERM", code)
		}
		w.replicas[i] = w.startReplica()
	}
}

func (w *clusterFaultTest) killServer(i int) {
	s := w.servers[i]
	s.kill()
	w.waitProgress(10)
	s.boot(w.t)
	s.waitHealthy(len(w.servers))
}

// freezeReplica freezes a replica for at least 5 s, so that its term as the resolver expires if it
// has one. It also floods the replica with requests until the server disconnects it.
func (w *clusterFaultTest) freezeReplica(i int) {
	p := w.replicas[i]
	p.freeze()
	defer p.signal(syscall.SIGCONT)
	dropped := func() (n int) {
		for _, s := range w.servers {
			n += max(s.droppedClients(), 0)
		}
		return n
	}
	before, began := dropped(), time.Now()
	body := fmt.Appendf(nil, `{"no":"%s"}`, strings.Repeat("x", 200<<10))
	natstest.Eventually(w.t, recoveryLimit, "the replica is disconnected", func() bool {
		for range 20 {
			_ = w.nc(3).PublishRequest("muster.declare.set.flood.a", w.nc(3).NewInbox(), body)
		}
		_ = w.nc(3).FlushTimeout(time.Second)
		return dropped() > before
	})
	natstest.Eventually(w.t, recoveryLimit, "another replica has had time to become leader", func() bool { return time.Since(began) > 5*time.Second })
}

// freezeLeader freezes the server that leads the bucket of declarations. The other servers must
// elect a new leader although no connection closes, and the old leader must discover that when it
// resumes.
func (w *clusterFaultTest) freezeLeader() {
	name := leaderOf(w.t, w.nc(0), "KV_muster_wanted")
	for _, s := range w.servers {
		if s.name == name {
			s.freeze()
			w.waitProgress(10)
			s.signal(syscall.SIGCONT)
			s.waitHealthy(len(w.servers))
		}
	}
}

// workloadStreams are the streams that the workloads depend on.
var workloadStreams = []string{"KV_muster_wanted", "KV_muster_racks", "KV_muster_backends", "KV_muster_resolved", "MUSTER_EVENTS", "MUSTER_TRIGGERS"}

// stepDown forces a leader change in each of workloadStreams.
func (w *clusterFaultTest) stepDown() {
	for _, stream := range workloadStreams {
		old := leaderOf(w.t, w.nc(0), stream)
		natstest.Eventually(w.t, recoveryLimit, stream+" has another leader", func() bool {
			_, _ = w.nc(0).Request("$JS.API.STREAM.LEADER.STEPDOWN."+stream, nil, time.Second)
			return leaderOf(w.t, w.nc(0), stream) != old
		})
	}
}

// slowConsumer opens a connection that subscribes to busy subjects and never reads, and waits until
// the server disconnects it.
func (w *clusterFaultTest) slowConsumer() {
	s := w.servers[0]
	c, err := net.Dial("tcp", strings.TrimPrefix(s.url, "nats://"))
	if err != nil {
		w.t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Write([]byte("CONNECT {\"verbose\":false}\r\nSUB slow.> 1\r\nSUB $KV.> 2\r\nPING\r\n")); err != nil {
		w.t.Fatal(err)
	}
	before, body := s.droppedClients(), bytes.Repeat([]byte("x"), 200<<10)
	natstest.Eventually(w.t, recoveryLimit, "the slow consumer is disconnected", func() bool {
		for range 10 {
			_ = w.nc(0).Publish("slow.x", body)
		}
		_ = w.nc(0).FlushTimeout(time.Second)
		return before >= 0 && s.droppedClients() > before
	})
}

// sendOversized grows a declaration until Muster rejects it as too large, and checks that the
// rejected change was not stored. It then sends a request that exceeds the server's max_payload.
func (w *clusterFaultTest) sendOversized() {
	nc := w.nc(1)
	agents := func(n int) string {
		var all []string
		for i := range 1000 {
			all = append(all, fmt.Sprintf(`"%s-%d-%d":{"state":"up"}`, strings.Repeat("x", 40), n, i))
		}
		return `{"reply":"brief","agents":{` + strings.Join(all, ",") + `}}`
	}
	lastRevision := uint64(0)
	for n := range 20 {
		a, err := w.stats.requestUntilFinal(nc, "muster.declare.apply.large", agents(n))
		switch {
		case err != nil:
			w.t.Error(err)
			return
		case a.failure == nil:
			lastRevision = a.decl.Revision
			continue
		case a.failure.Code != wire.TooLarge || intDetail(*a.failure, "size") <= intDetail(*a.failure, "limit"):
			w.t.Errorf("want TooLarge with a size above the limit, got %s", a.raw)
		}
		break
	}
	if a, err := w.stats.requestUntilFinal(nc, "muster.declare.view.large", ""); err != nil || a.failure != nil || lastRevision != 0 && a.decl.Revision != lastRevision {
		w.t.Errorf("the oversized record should still be at revision %d: %v %.300s", lastRevision, err, a.raw)
	}
	if _, err := tryRequest(nc, time.Second, "muster.declare.apply.large", strings.Repeat(" ", 300<<10)); !errors.Is(err, nats.ErrMaxPayload) {
		w.t.Errorf("a request over max_payload: %v", err)
	}
}

// fillBucket lowers the size limit of the bucket of declarations to its current size. Writes must
// be rejected as Unavailable while reads keep working. The limit is removed on return.
func (w *clusterFaultTest) fillBucket() {
	js, err := jetstream.New(w.nc(2))
	if err != nil {
		w.t.Fatal(err)
	}
	setLimit := func(bytes func(jetstream.StreamState) int64) {
		w.t.Helper()
		natstest.Eventually(w.t, recoveryLimit, "the bucket's limit is changed", func() bool {
			ctx, cancel := context.WithTimeout(w.ctx, 3*time.Second)
			defer cancel()
			s, err := js.Stream(ctx, "KV_muster_wanted")
			if err != nil {
				return false
			}
			config := s.CachedInfo().Config
			config.MaxBytes = bytes(s.CachedInfo().State)
			_, err = js.UpdateStream(ctx, config)
			return err == nil
		})
	}
	fill := func() { setLimit(func(s jetstream.StreamState) int64 { return int64(s.Bytes) }) }
	fill()
	defer func() { setLimit(func(jetstream.StreamState) int64 { return -1 }) }()
	rejected := 0
	natstest.Eventually(w.t, recoveryLimit, "writes are rejected", func() bool {
		w.fullBucketHives++ // use a new hive each time: an unchanged one needs no write
		a, err := w.stats.request(w.nc(2), faultReplyWait, fmt.Sprintf("muster.declare.set.noroom%d.a", w.fullBucketHives), stateBody("up"))
		if err == nil && a.failure == nil { // expired idempotency records have freed space
			fill()
		}
		if err != nil || a.failure == nil {
			return false
		}
		if a.failure.Code != wire.Unavailable || a.failure.Details["reason"] != wire.JetStreamUnavailable {
			w.t.Errorf("unexpected error for a write to a full bucket: %s", a.raw)
		}
		rejected++
		return rejected > 5
	})
	for _, c := range w.callers {
		if a, err := w.stats.requestUntilFinal(w.nc(2), "muster.declare.view."+c.hive, ""); err != nil || a.failure != nil {
			w.t.Errorf("view while the bucket is full: %v %s", err, a.raw)
		}
	}
}
