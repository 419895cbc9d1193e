package acceptance

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"muster/functions/join"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

func membersBody(serials ...string) string {
	peers, _, _ := strings.Cut(joinBody("", serials...), `,"rack_network_config"`)
	return peers + "}"
}

// configureBody returns a configure request, with the key as join.network shows it.
func configureBody(infraLast, within string) string {
	return strings.NewReplacer(`"trust_quorum_peers":[]`, `"confirm_within":"`+within+`"`, "hush-hush", "[redacted]").Replace(joinBody(infraLast))
}

// joinRack starts and completes the join of rack r1.
func (f *sledFleet) joinRack(serials ...string) {
	f.t.Helper()
	f.startJoin("r1", "172.20.15.22", serials...)
	f.completeJoin("r1", serials...)
}

// change requests a change of r1, and retries while a busy machine makes sleds appear silent.
func (f *sledFleet) change(op, body string, headers ...string) (reply wire.JoinStarted) {
	f.t.Helper()
	var a parsedReply
	natstest.Eventually(f.t, startLimit, op+" is answered", func() bool {
		a = mustRequest(f.t, f.nc, "muster.join."+op+".r1", body, headers...)
		return a.failure == nil || !a.failure.Retryable
	})
	a.mustDecode(f.t, &reply)
	return reply
}

func (f *sledFleet) waitChanging(state join.State) {
	f.t.Helper()
	f.waitStatus(startLimit, "r1", "changes, in "+string(state), func(s join.Status) bool {
		return s.State == join.Completed && s.Change != nil && s.Change.State == string(state)
	})
}

func (f *sledFleet) waitChanged(outcome string) join.Status {
	f.t.Helper()
	return f.waitStatus(2*startLimit, "r1", "has changed: "+outcome, func(s join.Status) bool {
		return s.Change == nil && s.LastChange != nil && s.LastChange.Outcome == outcome
	})
}

// process starts a sled as a process, with its existing proxy and store.
func (f *sledFleet) process(serial string, args ...string) *sledProcess {
	f.t.Helper()
	p := startSled(f.t, f.sled(serial).proxy.URL(), serial, f.sled(serial).dir, args...)
	f.identity(serial)
	return p
}

func (p *program) killAndWait() {
	p.signal(syscall.SIGKILL)
	p.waitExit(startLimit)
}

func TestRackChange_CoordinatorIsKilledAtEachStep(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.serve("join")
		all := serials(8)
		one := f.process(all[0])
		f.runSleds(all[1:]...)
		mustRequest(t, f.nc, "muster.join.members.r1", membersBody(all...)).mustFailWith(t, wire.RackNotFound)
		f.startJoin("r1", "172.20.15.22", all[:3]...)
		mustRequest(t, f.nc, "muster.join.members.r1", membersBody(all...)).mustFailWith(t, wire.MultirackJoinInProgress)
		f.completeJoin("r1", all[:3]...)
		mustRequest(t, f.nc, "muster.join.members.r1", membersBody(all[:2]...)).mustFailWith(t, wire.InvalidRequest)
		_, text := one.unlock(t)
		secret := unlockedLine.FindStringSubmatch(text)[2]
		for i, at := range []joinStage{
			{state: join.Reconfiguring, heldOp: wire.SledShare}, {state: join.Preparing, heldOp: wire.SledPrepare}, {state: join.Committing, heldOp: wire.SledCommit},
			{state: join.StartingAgents, heldOp: wire.SledStart}, {state: join.ConfiguringNetwork, heldOp: wire.SledNetwork},
		} {
			for _, serial := range all[1:] {
				f.holdRequests(serial, at.heldOp)
			}
			f.change("members", membersBody(all[:4+i]...))
			f.waitChanging(at.state)
			one.killAndWait()
			for _, serial := range all[1:] {
				f.sled(serial).proxy.HoldToClient(nil)
			}
			one = f.process(all[0])
			if s := f.waitChanged(wire.OutcomeDone); len(s.Sleds) != 4+i {
				t.Fatalf("killed in %s: %+v", at.state, s.Sleds)
			}
		}
		if code, text := one.unlock(t); code != 0 || !strings.Contains(text, "shares=5 of 8") || !strings.Contains(text, secret) {
			t.Errorf("unlock: exit %d, %s", code, text)
		}
		f.completeJoin("r1", all...)
	})
}

func TestRackChange_RemovedSledComesBack(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		replica := f.serve("join")
		left, backup := filepath.Join(t.TempDir(), "left"), t.TempDir()
		leave := []string{"--on-leave", "echo $MUSTER_SUBNET >> " + left}
		a := f.process("a", leave...)
		f.runSleds("b", "c", "d")
		f.joinRack("a", "b", "c")
		a.killAndWait()
		if err := os.CopyFS(backup, os.DirFS(a.dir)); err != nil {
			t.Fatal(err)
		}
		f.stopSled("b")
		if e := mustRequest(t, f.nc, "muster.join.members.r1", membersBody("b", "c", "d")).mustFailWith(t, wire.TooFewMembers); len(e.Details["silent"].([]any)) < 2 {
			t.Errorf("details: %v", e.Details)
		}
		f.runSleds("b")
		first := f.change("members", membersBody("b", "c", "d"), wire.HeaderRequestID, "once")
		if s := f.waitChanged(wire.OutcomeDone); !slices.Equal(s.Expunged, []wire.Baseboard{baseboard("a")}) {
			t.Errorf("expunged: %v", s.Expunged)
		}
		replica.killAndWait() // the next replica knows only the stored record
		f.serve("join")
		for i, dir := range []string{a.dir, backup} {
			f.sled("a").dir = dir
			a = f.process("a", leave...)
			f.waitStatus(startLimit, "r1", "is forgotten by the sled", func(s join.Status) bool { return len(s.Expunged) == 0 && len(readLines(t, left)) > i })
			a.killAndWait()
		}
		f.process("a")
		f.change("members", membersBody("a", "b", "c", "d"))
		if s := f.waitChanged(wire.OutcomeDone); readLines(t, left)[0] != "fd00:1122:3344:201::/64" || s.Sleds[0].Subnet.Net != "fd00:1122:3344:205::/64" {
			t.Errorf("it left %q, and is now %+v", readLines(t, left), s.Sleds[0])
		}
		if again := f.change("members", membersBody("b", "c", "d"), wire.HeaderRequestID, "once"); again != first || f.status("r1").Change != nil {
			t.Errorf("a retry is %+v after %+v", again, first)
		}
		startSled(t, f.node.URL(), "b", t.TempDir())
		f.waitStatus(startLimit, "r1", "names the duplicate", func(s join.Status) bool { return strings.Contains(fmt.Sprint(s.Problems), "duplicate") })
	})
}

func TestRackChange_Trial(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		replica := f.serve("join")
		did := filepath.Join(t.TempDir(), "did")
		hook := []string{"--on-network", "grep -q hush-hush && echo $MUSTER_GENERATION >> " + did}
		a, all := f.process("a", hook...), []string{"a", "b", "c"}
		f.runSleds("b", "c")
		f.joinRack(all...)
		has := func(want string) {
			t.Helper()
			natstest.Eventually(t, startLimit, "the command was run for "+want, func() bool { return strings.Join(readLines(t, did), "") == want })
		}
		checkCurrent := func(want uint64) {
			t.Helper()
			var n wire.RackNetwork
			if mustRequest(t, f.nc, "muster.join.network.r1", "").mustDecode(t, &n); n.Generation != want {
				t.Errorf("generation %d is shown, want %d", n.Generation, want)
			}
		}
		good := configureBody("172.20.15.23", "1h")
		for _, bad := range [][2]string{{"1h", "-1s"}, {"1h", "soon"}, {":200::", ":300::"}, {"15.51", "15.52"}} { // the last: a peer that has no key yet
			mustRequest(t, f.nc, "muster.join.configure.r1", strings.Replace(good, bad[0], bad[1], 1)).mustFailWith(t, wire.InvalidRequest)
		}
		if got := f.change("configure", configureBody("172.20.15.22", "1h")); got.Changed || got.Generation != 1 {
			t.Errorf("the current config: %+v", got)
		}

		// This trial disconnects every sled.
		f.change("configure", configureBody("172.20.15.23", "6s"))
		natstest.Eventually(t, startLimit, "the trial has begun", func() bool { return len(readLines(t, did)) > 1 })
		for _, serial := range all {
			f.sled(serial).proxy.Cut()
		}
		has("121")
		f.waitChanged(wire.OutcomeWentBack)
		checkCurrent(1)
		mustRequest(t, f.nc, "muster.join.confirm.r1", `{"generation":2}`).mustFailWith(t, wire.StaleGeneration)
		for _, serial := range all {
			f.sled(serial).proxy.Heal()
		}

		// A sled and the replica are killed before the confirmation.
		f.change("configure", good)
		f.waitChanging(join.AwaitingConfirmation)
		checkCurrent(3)
		mustRequest(t, f.nc, "muster.join.members.r1", membersBody("a", "b", "d")).mustFailWith(t, wire.ChangeInProgress)
		a.killAndWait()
		replica.killAndWait()
		f.sled("a").proxy.Cut()
		startSled(t, f.sled("a").proxy.URL(), "a", a.dir, hook...)
		has("12131")
		f.sled("a").proxy.Heal()
		f.serve("join")
		watch := launch(t, "watch", "rack", "r1", "--nats", f.node.URL())
		natstest.Eventually(t, startLimit, "watch shows how to confirm", func() bool { return strings.Contains(watch.out.String(), "confirm") })
		f.change("confirm", `{"generation":3}`)
		f.waitChanged(wire.OutcomeDone)
		has("121313")
		if code := watch.waitExit(startLimit); code != 0 || f.completeJoin("r1") != 1 {
			t.Errorf("watch: exit %d, %s", code, watch.out)
		}
		for _, e := range openBucket(t, f.nc, wire.BucketRacks).history("r1") {
			if !json.Valid(e.Value()) || strings.Contains(string(e.Value()), "hush") {
				t.Errorf("revision %d: %s", e.Revision(), e.Value())
			}
		}
	})
}

func TestRacksDocument(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	url, _ := launch(t, "up", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--store", t.TempDir(), "--hives", "0").waitReady()
	f := &sledFleet{t: t, nc: natstest.Connect(t, url)}
	natstest.Eventually(t, startLimit, "all are announced", func() bool { return len(f.sledStates()) == 5 })
	runDocCommand(t, "go run ./cmd/muster join start r2 -f docs/rack.json", url)
	f.completeJoin("r2")
	for _, s := range readDocCommands(t, "../docs/racks.md") {
		if got := runDocCommand(t, s.command, url); normalizeOutput(got) != normalizeOutput(s.output) {
			t.Fatalf("$ %s\nprints\n%s\nthe page shows\n%s", s.command, got, s.output)
		}
	}
}
