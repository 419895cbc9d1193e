package acceptance

import (
	"bytes"
	"fmt"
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

// These tests interleave sled failures and requests in unusual orders.

// restartWithoutStore stops each sled and restarts it with an empty store.
func (f *sledFleet) restartWithoutStore(serials ...string) {
	f.t.Helper()
	for _, serial := range serials {
		f.stopSled(serial)
		f.wipeStore(serial)
		f.runSleds(serial)
	}
}

// hasProblem reports whether the status lists a problem for the sled.
func hasProblem(s join.Status, serial string) bool {
	return slices.ContainsFunc(problemsOf(s), func(p string) bool { return strings.HasPrefix(p, serial+": ") })
}

func problemsOf(s join.Status) (all []string) {
	for _, p := range s.Problems {
		all = append(all, p.Baseboard.SerialNumber+": "+p.Problem)
	}
	return all
}

// Status shows a sled that has lost its store, in any state of its rack, while the other sleds can
// still recover the secret. The rack cannot be completed, and no other rack can take the sled.
func TestJoinOrder_ALostStoreIsShownAndNotCompleted(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.serve("join")
		f.serve("join")
		waits, done := []string{"waits1", "waits2", "waits3"}, []string{"done1", "done2", "done3"}
		f.runSleds(append(append(slices.Clone(waits), done...), "spare1", "spare2")...)
		f.startJoin("waits", "172.20.15.22", waits...)
		f.startJoin("done", "172.20.15.22", done...)
		f.waitStatus(startLimit, "waits", "awaits completion", func(s join.Status) bool { return s.State == join.AwaitingCompletion })
		f.completeJoin("done", done...)
		if s := f.status("waits"); len(s.Problems) > 0 {
			t.Errorf("nothing was lost, and problems are %q", problemsOf(s))
		}

		f.restartWithoutStore("waits2", "done2")
		for _, rack := range []string{"waits", "done"} {
			s := f.waitStatus(startLimit, rack, "shows the lost store", func(s join.Status) bool { return hasProblem(s, rack+"2") })
			if len(s.Problems) != 1 || !strings.Contains(s.Problems[0].Problem, "can still be recovered") {
				t.Errorf("%s: problems %q", rack, problemsOf(s))
			}
		}
		f.restartWithoutStore("waits3")
		s := f.waitStatus(startLimit, "waits", "shows both", func(s join.Status) bool { return hasProblem(s, "waits2") && hasProblem(s, "waits3") })
		if strings.Contains(fmt.Sprint(problemsOf(s)), "can still be recovered") {
			t.Errorf("the secret is lost, and problems are %q", problemsOf(s))
		}
		e := mustRequest(t, f.nc, "muster.join.complete.waits", "", "Muster-Timeout", "2s").failure
		if e == nil || !strings.Contains(e.Message, "waits2") {
			t.Errorf("complete over two lost stores: %+v", e)
		}

		// Another rack's status names the rack that owns the sled.
		f.startJoin("thief", "172.20.15.22", "waits2", "done2", "spare1", "spare2")
		s = f.waitStatus(startLimit, "thief", "names the rack that owns the sleds", func(s join.Status) bool { return hasProblem(s, "waits2") && hasProblem(s, "done2") })
		for _, rack := range []string{"waits", "done"} {
			if !strings.Contains(fmt.Sprint(problemsOf(s)), "rack "+rack) {
				t.Errorf("problems do not name %s: %q", rack, problemsOf(s))
			}
		}
		for _, serial := range []string{"waits2", "done2", "spare1"} {
			if id := f.identity(serial); id.RackID != nil {
				t.Errorf("%s was taken", serial)
			}
		}
		// The advice in the problems works.
		f.reset("waits")
		f.reset("done")
		f.completeJoin("thief", "waits2", "done2", "spare1", "spare2")
	})
}

// Completion is requested while one sled is still writing its network config, and another has
// written it and then loses its store.
func TestJoinOrder_ALostStoreAtTheLastStep(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.serve("join")
		all := []string{"last1", "last2", "last3"}
		f.runSleds(all...)
		f.holdRequests("last3", wire.SledNetwork)
		f.startJoin("last", "172.20.15.22", all...)
		f.waitStatus(startLimit, "last", "waits for last3", func(s join.Status) bool { return s.State == join.ConfiguringNetwork && len(s.Missing) == 1 })
		f.startCompletion("last")
		f.restartWithoutStore("last1")
		f.holdRequests("last3")
		s := f.waitStatus(startLimit, "last", "shows last1", func(s join.Status) bool { return hasProblem(s, "last1") })
		if s.State == join.Completed {
			t.Error("the rack was completed despite a lost store")
		}
		mustRequest(t, f.nc, "muster.join.complete.last", "", "Muster-Timeout", "1s").mustFailWith(t, wire.DeadlineExceeded)
		f.reset("last")
		f.startJoin("last", "172.20.15.22", all...)
		f.completeJoin("last", all...)
	})
}

// A coordinator's request to begin an epoch is delayed, and its rack is reset without it. When the
// request arrives, the coordinator binds only itself, and the advice in the rack's problems frees
// it.
func TestJoinOrder_DelayedRequestToACoordinator(t *testing.T) {
	tier.Slow(t)
	for name, silent := range map[string]bool{"all messages are delayed": true, "only orders are delayed": false} {
		t.Run(name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				f := newSledFleet(t)
				f.serve("join")
				f.runSleds("late1", "late2", "late3")
				f.holdRequests("late1", wire.SledReconfigure)
				f.startJoin("dead", "172.20.15.22", "late1", "late2", "late3")
				f.waitStatus(startLimit, "dead", "begins an epoch", func(s join.Status) bool { return s.State == join.Reconfiguring })
				if silent {
					f.sled("late1").proxy.HoldToClient(func(m []byte) bool { return bytes.Contains(m, []byte("MSG ")) })
				} else {
					f.holdRequests("late1", wire.SledReconfigure, wire.SledReset)
				}
				mustRequest(t, f.nc, "muster.join.reset.dead", `{"confirm":"dead","force":true}`, "Muster-Timeout", "10s").mustDecode(t, &wire.RackWasReset{})
				f.holdRequests("late1")
				f.identity("late1")
				f.startJoin("second", "172.20.15.22", "late1", "late2", "late3")
				s := f.waitStatus(startLimit, "second", "has joined, or reports what blocks it", func(s join.Status) bool {
					return s.State == join.AwaitingCompletion || strings.Contains(fmt.Sprint(problemsOf(s)), "muster call ")
				})
				for _, serial := range []string{"late2", "late3"} {
					if hasProblem(s, serial) {
						t.Errorf("sleds other than the late one are bound: %q", problemsOf(s))
					}
				}
				if s.State != join.AwaitingCompletion {
					f.runAdvisedCalls(s)
				}
				f.completeJoin("second", "late1", "late2", "late3")
			})
		})
	}
}

// runAdvisedCalls sends the `muster call` request that each of the rack's problems advises.
func (f *sledFleet) runAdvisedCalls(s join.Status) {
	f.t.Helper()
	for _, p := range s.Problems {
		_, advice, found := strings.Cut(p.Problem, "muster call ")
		subject, body, quoted := strings.Cut(advice, " '")
		if !found || !quoted {
			f.t.Fatalf("nothing is advised: %s", p.Problem)
		}
		body, _, _ = strings.Cut(body, "'")
		a := mustRequest(f.t, f.nc, wire.CallSubject(subject), body)
		if a.failure != nil {
			f.t.Errorf("%s %s: %+v", subject, body, a.failure)
		}
	}
}

// Once sleds have their subnets, a correction with another rack subnet is rejected with advice.
func TestJoinOrder_AnotherSubnetAfterTheFirst(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.serve("join")
		all := []string{"net1", "net2", "net3"}
		f.runSleds(all...)
		f.startJoin("net", "172.20.15.22", all...)
		f.waitStatus(startLimit, "net", "awaits completion", func(s join.Status) bool { return s.State == join.AwaitingCompletion })
		other := strings.ReplaceAll(joinBody("172.20.15.22", all...), "fd00:1122:3344:200::/56", "fd00:1122:3344:300::/56")
		e := mustRequest(t, f.nc, "muster.join.start.net", other).mustFailWith(t, wire.InvalidRequest)
		if !strings.Contains(e.Message, "reset") || !strings.Contains(e.Message, subnetOf("net")) || e.Details["field"] != "rack_network_config.rack_subnet" {
			t.Errorf("the refusal: %+v", e)
		}
		if g := f.completeJoin("net", all...); g != 1 {
			t.Errorf("generation %d", g)
		}
	})
}

// A change of sleds is rejected while an epoch may still commit, and the join continues unchanged.
func TestJoinOrder_OtherSledsWhileSomeCommit(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.serve("join")
		all := []string{"com1", "com2", "com3"}
		f.runSleds(append(all, "com4")...)
		f.holdRequests("com2", wire.SledCommit)
		f.holdRequests("com3", wire.SledCommit)
		f.startJoin("com", "172.20.15.22", all...)
		f.waitStatus(startLimit, "com", "waits for two commits", func(s join.Status) bool { return s.State == join.Committing && len(s.Missing) == 2 })
		e := mustRequest(t, f.nc, "muster.join.start.com", rackBody("com", "172.20.15.23", "com1", "com2", "com4")).mustFailWith(t, wire.MembershipChangeNoLongerAllowed)
		if !strings.Contains(e.Message, "reset") {
			t.Errorf("the error does not advise a reset: %s", e.Message)
		}
		f.holdRequests("com2")
		f.holdRequests("com3")
		if g := f.completeJoin("com", all...); g != 1 {
			t.Errorf("generation %d", g)
		}
	})
}

// A start that is retried after its rack was reset gets its first outcome, and stores nothing.
func TestJoinOrder_ARetryLeavesNothingBehind(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.serve("join")
		f.runSleds("once1", "once2", "once3")
		body := joinBody("172.20.15.22", "once1", "once2", "once3")
		var first, again wire.JoinStarted
		mustRequest(t, f.nc, "muster.join.start.once", body, "Muster-Request-Id", "one").mustDecode(t, &first)
		f.reset("once")
		mustRequest(t, f.nc, "muster.join.start.once", body, "Muster-Request-Id", "one").mustDecode(t, &again)
		if again != first {
			t.Errorf("%+v after %+v", again, first)
		}
		if keys := openBucket(t, f.nc, wire.BucketNetworks).keys("once."); len(keys) != 0 {
			t.Errorf("configs of a rack that does not exist: %v", keys)
		}
	})
}

// A sled with a full disk stalls its rack, and the problems give the reason, for any sled and any
// failed write. The join continues once there is space.
func TestJoinOrder_AFullDisk(t *testing.T) {
	tier.Slow(t)
	for name, x := range map[string]struct{ serial, until string }{
		"the coordinator's":           {"full1", ""},
		"a member's":                  {"full2", ""},
		"a member's at its commit":    {"full2", wire.SledCommit},
		"a member's at its start":     {"full2", wire.SledStart},
		"a member's at its network":   {"full2", wire.SledNetwork},
		"the coordinator's at commit": {"full1", wire.SledCommit},
	} {
		t.Run(name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				f := newSledFleet(t)
				f.serve("join")
				all := []string{"full1", "full2", "full3"}
				f.runSleds(all...)
				if x.until != "" {
					f.holdRequests(x.serial, x.until)
					f.startJoin("full", "172.20.15.22", all...)
					f.waitStatus(startLimit, "full", "waits for "+x.serial, func(s join.Status) bool {
						return len(s.Missing) == 1 && s.Missing[0] == baseboard(x.serial) && s.State != join.Reconfiguring && s.State != join.Preparing
					})
				}
				next := filepath.Join(f.sled(x.serial).dir, "sled.json.new")
				if err := os.Symlink("/dev/full", next); err != nil {
					t.Fatal(err)
				}
				if x.until == "" {
					f.startJoin("full", "172.20.15.22", all...)
				}
				f.holdRequests(x.serial)
				f.waitStatus(startLimit, "full", "reports the full disk", func(s join.Status) bool {
					return slices.ContainsFunc(problemsOf(s), func(p string) bool {
						return strings.HasPrefix(p, x.serial+": ") && strings.Contains(p, "no space left on device")
					})
				})
				if err := os.Remove(next); err != nil {
					t.Fatal(err)
				}
				f.completeJoin("full", all...)
			})
		})
	}
}
