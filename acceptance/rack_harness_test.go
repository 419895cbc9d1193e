package acceptance

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/edge/sled"
	"muster/functions/join"
	"muster/internal/testing/logs"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

// This file is the harness for tests of the join function.

// baseboard returns the baseboard of the test sled with the given serial number.
func baseboard(serial string) wire.Baseboard {
	return wire.Baseboard{PartNumber: "913-0000019", SerialNumber: serial}
}

// sledFleet is a NATS server, a client connection, and real sleds that run in the test process.
// Each sled connects through its own proxy, so that a test can delay its messages.
type sledFleet struct {
	t     *testing.T
	node  *natstest.Node
	nc    *nats.Conn
	log   *syncBuffer          // shared by all sleds
	sleds map[string]*testSled // by serial number
}

// testSled is one sled of a sledFleet.
type testSled struct {
	serial   string
	dir      string // the sled's store
	proxy    *natstest.Proxy
	onStart  string // shell command that the sled runs to start its agents
	shutdown func() // nil unless the sled is running in this process
}

func newSledFleet(t *testing.T) *sledFleet {
	t.Helper()
	n := natstest.Start(t)
	f := &sledFleet{t: t, node: n, nc: natstest.Connect(t, n.URL()), log: &syncBuffer{}, sleds: map[string]*testSled{}}
	t.Cleanup(func() {
		var all sync.WaitGroup
		for _, s := range f.sleds {
			all.Go(func() { f.stopSled(s.serial) })
		}
		all.Wait()
		// The BGP key in the tests' network config is "hush-hush".
		if strings.Contains(f.log.String(), "hush") {
			t.Error("a sled's log contains a secret")
		}
		logs.Keep(t, "the sleds", f.log.String())
	})
	return f
}

// serve starts a replica and waits until it is ready.
func (f *sledFleet) serve(args ...string) *program {
	f.t.Helper()
	return serveProcess(f.t, f.node.URL(), args...)
}

// sled returns the sled with the given serial number, and creates it on first use. It does not
// start the sled.
func (f *sledFleet) sled(serial string) *testSled {
	if f.sleds[serial] == nil {
		f.sleds[serial] = &testSled{serial: serial, dir: f.t.TempDir(), proxy: natstest.StartProxy(f.t, f.node.URL())}
	}
	return f.sleds[serial]
}

// runSleds starts sleds and waits until they reply to requests.
func (f *sledFleet) runSleds(serials ...string) {
	f.t.Helper()
	log := slog.New(slog.NewTextHandler(f.log, nil))
	for _, serial := range serials {
		s := f.sled(serial)
		bus, err := runtime.Connect(runtime.Options{Name: "sled " + serial, Dial: runtime.URL(s.proxy.URL()), Log: log})
		if err != nil {
			f.t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(context.Background())
		done := make(chan error, 1)
		c := sled.Config{Baseboard: baseboard(serial), Dir: s.dir, OnStart: s.onStart, Bus: bus, Log: log, Output: f.log}
		go func() { done <- sled.Run(ctx, c) }()
		s.shutdown = func() {
			cancel()
			if err := <-done; err != nil {
				f.t.Errorf("sled %s: %v", serial, err)
			}
			end, cancel := context.WithTimeout(context.Background(), startLimit)
			defer cancel()
			bus.Close(end)
		}
	}
	for _, serial := range serials {
		f.identity(serial)
	}
}

func (f *sledFleet) stopSled(serial string) {
	if s := f.sleds[serial]; s.shutdown != nil {
		s.shutdown()
		s.shutdown = nil
	}
}

// wipeStore gives a stopped sled an empty store.
func (f *sledFleet) wipeStore(serial string) { f.sled(serial).dir = f.t.TempDir() }

// identity waits until the sled replies, and returns the state that it reports.
func (f *sledFleet) identity(serial string) (id wire.Identity) {
	f.t.Helper()
	waitIdentity(f.t, f.nc, serial, "answers", func(got wire.Identity) bool { id = got; return true })
	return id
}

// holdRequests delays the requests for the given ops on their way to a sled. A later call without
// those ops delivers the delayed requests.
func (f *sledFleet) holdRequests(serial string, ops ...string) {
	f.sled(serial).proxy.HoldToClient(func(msg []byte) bool {
		line, _, _ := bytes.Cut(msg, []byte("\r\n"))
		return slices.ContainsFunc(ops, func(op string) bool {
			return bytes.Contains(line, []byte("MSG "+wire.SledSubject(baseboard(serial), op)+" "))
		})
	})
}

// startJoin starts a join and fails the test unless it is accepted. infraLast is the network
// config's infra_ip_last, which tests vary to get different configs.
func (f *sledFleet) startJoin(rack, infraLast string, serials ...string) (s wire.JoinStarted) {
	f.t.Helper()
	mustRequest(f.t, f.nc, "muster.join.start."+rack, rackBody(rack, infraLast, serials...)).mustDecode(f.t, &s)
	return s
}

// status returns the rack's join status, retrying until the request succeeds.
func (f *sledFleet) status(rack string) (s join.Status) {
	f.t.Helper()
	natstest.Eventually(f.t, startLimit, "the status of "+rack, func() bool {
		a, err := tryRequest(f.nc, 5*time.Second, "muster.join.status."+rack, "")
		if err != nil || a.failure != nil {
			return false
		}
		s = join.Status{}
		a.mustDecode(f.t, &s)
		return true
	})
	return s
}

// waitStatus polls a rack's status until matches returns true. what describes the condition.
func (f *sledFleet) waitStatus(limit time.Duration, rack, what string, matches func(join.Status) bool) (s join.Status) {
	f.t.Helper()
	began := time.Now()
	natstest.Eventually(f.t, limit, rack+" "+what, func() bool {
		if time.Since(began) > time.Second { // The join is probably waiting for a timeout, so poll less often.
			<-time.After(200 * time.Millisecond)
		}
		s = f.status(rack)
		return matches(s)
	})
	return s
}

// reset resets a rack, retrying until the reset succeeds or the rack is gone. All of its sleds must
// be running.
func (f *sledFleet) reset(rack string) {
	f.t.Helper()
	natstest.Eventually(f.t, startLimit, rack+" is reset", func() bool {
		a := mustRequest(f.t, f.nc, "muster.join.reset."+rack, `{"confirm":"`+rack+`"}`)
		return a.failure == nil || a.failure.Code == wire.RackNotFound
	})
}

// completeJoin requests completion until it succeeds. It then checks that the given sleds have
// committed, have started and have the final network config, and that the rack's history is
// consistent. It returns the generation of that config.
func (f *sledFleet) completeJoin(rack string, serials ...string) (generation uint64) {
	f.t.Helper()
	var done wire.JoinCompleted
	natstest.Eventually(f.t, startLimit, rack+" completes", func() bool {
		a, err := tryRequest(f.nc, 10*time.Second, "muster.join.complete."+rack, "")
		if err != nil || a.failure != nil && a.failure.Retryable {
			return false
		}
		a.mustDecode(f.t, &done)
		return true
	})
	for _, serial := range serials {
		id := f.identity(serial)
		if id.CommittedEpoch == nil || !id.Started || id.NetworkGeneration != done.BootstoreGeneration {
			f.t.Errorf("%s completed with generation %d, but sled %s is %+v", rack, done.BootstoreGeneration, serial, id)
		}
	}
	f.checkHistory(rack)
	return done.BootstoreGeneration
}

// rackRevision holds the fields of a stored rack record that checkHistory and other tests compare
// across revisions.
type rackRevision struct {
	ID, State  string
	Generation uint64 // of the accepted network config
	Written    uint64 `json:"written_generation"`
	Epoch      uint64
	Config     json.RawMessage  // trust quorum configuration
	Acked      []wire.Baseboard `json:"acked_prepares"`
}

// history returns every stored revision of a rack since it was last reset.
func (f *sledFleet) history(rack string) (all []rackRevision) {
	f.t.Helper()
	for _, e := range openBucket(f.t, f.nc, wire.BucketRacks).history(rack) {
		if len(e.Value()) == 0 {
			all = nil
			continue
		}
		var r rackRevision
		if err := json.Unmarshal(e.Value(), &r); err != nil {
			f.t.Fatalf("revision %d of %s: %v", e.Revision(), rack, err)
		}
		all = append(all, r)
	}
	return all
}

// checkHistory fails the test unless, across a rack's revisions, the id is constant, generations
// and epochs never decrease, and each epoch has only one trust quorum configuration.
func (f *sledFleet) checkHistory(rack string) {
	f.t.Helper()
	configs, last := map[uint64]string{}, rackRevision{}
	for i, r := range f.history(rack) {
		if i > 0 && r.ID != last.ID || r.Generation < last.Generation || r.Written < last.Written || r.Epoch < last.Epoch {
			f.t.Errorf("%s went from %+v to %+v", rack, last, r)
		}
		if c := string(r.Config); c != "" {
			if configs[r.Epoch] != "" && configs[r.Epoch] != c {
				f.t.Errorf("%s has two configurations of epoch %d", rack, r.Epoch)
			}
			configs[r.Epoch] = c
		}
		last = r
	}
}

// joinStage is a point at which a test can stall a join by delaying requests to sleds.
type joinStage struct {
	name      string     // also the name of the rack that stalls here
	state     join.State // the rack's state while it is stalled
	heldOp    string     // the sled op to delay
	heldSleds []int      // indexes, among the rack's three sleds, of those whose requests are delayed
}

// joinStages lists every stage of a join.
var joinStages = []joinStage{
	{"starting", join.Starting, wire.SledIdentity, []int{0, 1, 2}},
	{"preparing", join.Preparing, wire.SledPrepare, []int{2}},
	{"committing", join.Committing, wire.SledCommit, []int{2}},
	{"agents", join.StartingAgents, wire.SledStart, []int{2}},
	{"network", join.ConfiguringNetwork, wire.SledNetwork, []int{2}},
	{"completing", join.ConfiguringNetwork, wire.SledNetwork, []int{2}}, // also has a pending completion request
	{"awaiting", join.AwaitingCompletion, "", nil},
	// This stage must be last: it lasts only 5 s, until another sled takes over as coordinator.
	{"reconfigure", join.Reconfiguring, wire.SledReconfigure, []int{0}},
}

// sleds returns the serial numbers of the three sleds of this stage's rack.
func (p joinStage) sleds() (all []string) {
	for i := range 3 {
		all = append(all, fmt.Sprintf("%s%d", p.name, i+1))
	}
	return all
}

// holdAtEveryStage starts one rack for each of joinStages, and returns when each is stalled at its
// stage. Requests for extraOps are delayed to the same sleds.
func (f *sledFleet) holdAtEveryStage(extraOps ...string) {
	f.t.Helper()
	last := len(joinStages) - 1
	for _, group := range [][]joinStage{joinStages[:last], joinStages[last:]} {
		for _, p := range group {
			for _, i := range p.heldSleds {
				f.holdRequests(p.sleds()[i], append(extraOps, p.heldOp)...)
			}
			f.startJoin(p.name, "172.20.15.22", p.sleds()...)
			if p.name == "completing" {
				f.startCompletion(p.name)
			}
		}
		for _, p := range group {
			f.waitStatus(startLimit, p.name, "is "+string(p.state), func(s join.Status) bool {
				return s.State == p.state && (p.state != join.Preparing || len(s.Missing) == 1)
			})
		}
	}
}

// startCompletion requests completion without waiting for the reply.
func (f *sledFleet) startCompletion(rack string) {
	f.t.Helper()
	if err := f.nc.PublishRequest("muster.join.complete."+rack, f.nc.NewInbox(), nil); err != nil {
		f.t.Fatal(err)
	}
}

// releaseAll delivers the requests that holdAtEveryStage delayed, so that the joins continue.
func (f *sledFleet) releaseAll() {
	for _, p := range joinStages {
		for _, i := range p.heldSleds {
			f.sled(p.sleds()[i]).proxy.HoldToClient(nil)
		}
	}
}

// allStageSleds returns the serial numbers of the sleds of all joinStages.
func allStageSleds() (all []string) {
	for _, p := range joinStages {
		all = append(all, p.sleds()...)
	}
	return all
}
