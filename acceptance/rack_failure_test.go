package acceptance

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"muster/functions/join"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// muster runs a command against the fleet's server, and returns its exit code and output.
func (f *sledFleet) muster(args ...string) (int, string) {
	f.t.Helper()
	p := launch(f.t, append(args, "--nats", f.node.URL())...)
	return p.waitExit(3 * startLimit), p.out.String() + p.err.String()
}

// waitSummary waits until muster status exits with code and prints text, and returns its output.
func (f *sledFleet) waitSummary(code int, text string) (out string) {
	f.t.Helper()
	defer func() {
		if f.t.Failed() {
			f.t.Logf("muster status printed:\n%s", out)
		}
	}()
	natstest.Eventually(f.t, startLimit, "muster status shows "+text, func() bool {
		var got int
		got, out = f.muster("status")
		return got == code && strings.Contains(out, text)
	})
	return out
}

// commandAdvisedIn returns the arguments of the muster command with which a line of text ends.
func commandAdvisedIn(t *testing.T, text, begins string) []string {
	t.Helper()
	_, rest, found := strings.Cut(text, ": muster "+begins)
	if !found {
		t.Fatalf("no advice to run muster %s in:\n%s", begins, text)
	}
	line, _, _ := strings.Cut(rest, "\n")
	return strings.Fields(begins + line)
}

func TestRack_DeadSledsNeedAttention(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.serve()
		f.runSleds("a", "b", "c")
		f.joinRack("a", "b", "c")
		f.waitSummary(0, "1 joined")
		f.stopSled("c")
		f.waitSummary(1, "sled 913-0000019:c: does not respond")
		f.stopSled("a")
		f.sled("b").proxy.Blackhole(true)
		f.waitSummary(1, "the secret is unavailable: 2 sleds with a share are needed, 0 respond")
		for _, s := range f.status("r1").Sleds {
			if s.StartState.Type == "started" {
				t.Errorf("a dead sled is shown as started: %+v", s)
			}
		}
		f.sled("b").proxy.Blackhole(false)
		f.runSleds("a", "c")
		f.waitSummary(0, "1 joined")
	})
}

func TestRack_FailingHookNeedsAttention(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	f, broken := newSledFleet(t), filepath.Join(t.TempDir(), "broken")
	f.serve()
	f.sled("a").onStart = "if test -e " + broken + "; then echo no disks >&2; exit 3; fi"
	f.runSleds("a", "b", "c")
	f.joinRack("a", "b", "c")
	f.stopSled("a")
	if err := os.WriteFile(broken, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	f.runSleds("a")
	if out := f.waitSummary(1, "the on-start command failed"); !strings.Contains(out, "no disks") || f.status("r1").Sleds[0].StartState.Type == "started" {
		t.Errorf("%s\n%+v", out, f.status("r1").Sleds)
	}
	if err := os.Remove(broken); err != nil {
		t.Fatal(err)
	}
	f.waitSummary(0, "1 joined")
}

func TestRack_ReinstalledSledGetsANewShare(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.serve()
		a := f.process("a")
		f.runSleds("b", "c")
		f.joinRack("a", "b", "c")
		_, before := a.unlock(t)
		f.stopSled("b")
		f.wipeStore("b")
		f.runSleds("b")
		advice := commandAdvisedIn(t, f.waitSummary(1, "has lost its store"), "join members")
		for _, changed := range []string{`"changed":true`, `"changed":false`} {
			if code, out := f.muster(advice...); code != 0 || !strings.Contains(out, changed) {
				t.Fatalf("%v: exit %d: %s", advice, code, out)
			}
			f.waitChanged(wire.OutcomeDone)
		}
		f.waitSummary(0, "1 joined")
		f.stopSled("c")
		if code, after := a.unlock(t); code != 0 || !strings.Contains(after, "opens epoch=1 fingerprint="+unlockedLine.FindStringSubmatch(before)[2]) {
			t.Errorf("unlock with the reinstalled sled: exit %d: %s", code, after)
		}
	})
}

// New sleds die after their epoch has begun to commit: first one of three, and then two.
func TestRack_ReplacementsDieDuringTheCommit(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.serve()
		a := f.process("a")
		f.runSleds("b", "c", "d", "e", "x", "y")
		f.joinRack("a", "b", "c")
		_, before := a.unlock(t)
		replaceWithDying := func(stays []string, dying ...string) {
			for _, serial := range dying {
				f.holdRequests(serial, wire.SledCommit)
			}
			f.change("members", membersBody(append(stays, dying...)...))
			f.waitChanging(join.Committing)
			for _, serial := range dying {
				f.sled(serial).proxy.Cut()
			}
		}
		replaceWithDying([]string{"a", "b"}, "d")
		f.waitSummary(1, "replace it with muster join members")
		f.change("members", membersBody("a", "b", "e"))
		f.waitChanged(wire.OutcomeDone)

		replaceWithDying([]string{"a"}, "x", "y")
		advice := commandAdvisedIn(t, f.waitSummary(1, "the secret is unavailable"), "join adopt")
		mustRequest(t, f.nc, "muster.join.adopt.r1", "").mustFailWith(t, wire.TooFewMembers)
		if code, out := f.muster(advice...); code != 0 {
			t.Fatalf("%v: exit %d: %s", advice, code, out)
		}
		f.waitSummary(0, "1 joined")
		if code, after := a.unlock(t); code != 0 || !strings.Contains(after, "opens epoch=1 fingerprint="+unlockedLine.FindStringSubmatch(before)[2]) {
			t.Errorf("unlock: exit %d: %s", code, after)
		}
	})
}

func TestRack_MistypedSleds(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.serve("join")
		f.runSleds("a", "b", "c")
		f.startJoin("r1", "172.20.15.22", "a", "b", "typo")
		mustRequest(t, f.nc, "muster.join.complete.r1", "").mustFailWith(t, wire.DeadlineExceeded)
		mustRequest(t, f.nc, "muster.join.start.r1", joinBody("172.20.15.23", "a", "b", "c")).mustFailWith(t, wire.MultirackJoinInProgress)
		f.startJoin("r1", "172.20.15.22", "a", "b", "c")
		f.completeJoin("r1", "a", "b", "c")

		f.change("members", membersBody("a", "b", "tpyo"))
		f.waitChanging(join.Preparing)
		f.change("members", membersBody("a", "b", "c"))
		if code, out := f.muster("watch", "rack", "r1"); code != 4 || !strings.Contains(out, "cancelled") {
			t.Errorf("watch: exit %d: %s", code, out)
		}
		mustRequest(t, f.nc, "muster.join.reset.r1", `{"confirm":"r1"}`).mustSucceed(t)
	})
}

// The bucket of the racks loses a rack's record under a running replica.
func TestRack_WithoutARecordIsAdopted(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.serve()
		a := f.process("a")
		f.runSleds("b", "c", "d", "e", "f")
		f.joinRack("a", "b", "c")
		_, before := a.unlock(t)
		sleds, id := f.status("r1").Sleds, *f.identity("a").RackID
		racks := openBucket(t, f.nc, wire.BucketRacks)
		racks.remove("r1", true)
		racks.remove(wire.SubnetKey(subnetOf("r1")), true)
		openBucket(t, f.nc, wire.BucketNetworks).remove("r1.1", true)

		f.waitSummary(1, "muster join adopt NAME --rack-id "+id)
		e := mustRequest(t, f.nc, "muster.join.start.r9", joinBody("172.20.15.22", "d", "e", "f")).mustFailWith(t, wire.InvalidRequest)
		if e.Details["rack_id"] != id {
			t.Errorf("another rack asks for the subnet: %+v", e)
		}
		mustRequest(t, f.nc, "muster.join.adopt.r1", `{"rack_id":"unknown"}`).mustFailWith(t, wire.TooFewMembers)
		if first, again := f.change("adopt", ""), f.change("adopt", `{"rack_id":"`+id+`"}`); !first.Changed || again.Changed || first.Generation != 1 {
			t.Errorf("adopt: %+v, and then %+v", first, again)
		}
		mustRequest(t, f.nc, "muster.join.adopt.r9", `{"rack_id":"`+id+`"}`).mustFailWith(t, wire.InvalidRequest)
		mustRequest(t, f.nc, "muster.join.adopt.r9", "").mustFailWith(t, wire.RackNotFound)
		mustRequest(t, f.nc, "muster.join.complete.r1", "").mustFailWith(t, wire.MultirackJoinGenerationUnavailable)
		f.waitSummary(0, "1 joined")
		if _, after := a.unlock(t); unlockedLine.FindString(after) != unlockedLine.FindString(before) || !slices.Equal(f.status("r1").Sleds, sleds) {
			t.Errorf("before:\n%s%+v\nafter:\n%s%+v", before, sleds, after, f.status("r1").Sleds)
		}
		f.change("configure", configureBody("172.20.15.23", "0s")) // needs the adopted BGP key
		f.waitChanged(wire.OutcomeDone)
		for _, e := range racks.history("r1") {
			if strings.Contains(string(e.Value()), "hush") {
				t.Errorf("revision %d holds a BGP key", e.Revision())
			}
		}
	})
}
