package acceptance

import (
	"strings"
	"testing"

	"muster/internal/testing/tier"
	"muster/wire"
)

// Released sleds coordinate a change, and are added and removed. Those of the first release cannot
// put a network config on trial.
func TestReleased_RackChanges(t *testing.T) {
	tier.Slow(t)
	eachRelease(t, releasedSledsChange)
}

func releasedSledsChange(t *testing.T, release, file string) {
	f := newSledFleet(t)
	f.serve("join")
	for _, serial := range []string{"a", "d"} {
		launchReleased(t, file, "sled", "--nats", f.sled(serial).proxy.URL(), "--part", "913-0000019", "--serial", serial, "--store", t.TempDir())
		f.identity(serial)
	}
	f.runSleds("b", "c", "e")
	f.joinRack("a", "b", "c")
	if release == firstRelease {
		e := mustRequest(t, f.nc, "muster.join.configure.r1", configureBody("172.20.15.23", "1m")).mustFailWith(t, wire.InvalidRequest)
		if !strings.Contains(e.Message, baseboard("a").String()) {
			t.Errorf("the refusal: %s", e.Message)
		}
	}
	f.change("configure", configureBody("172.20.15.23", "0s"))
	f.waitChanged(wire.OutcomeDone)
	for _, members := range [][]string{{"a", "b", "c", "d"}, {"b", "d", "e"}} {
		f.change("members", membersBody(members...))
		f.waitChanged(wire.OutcomeDone)
	}
	waitIdentity(t, f.nc, "a", "is free", func(id wire.Identity) bool { return id.RackID == nil })
	waitIdentity(t, f.nc, "d", "has everything", func(id wire.Identity) bool { return id.Started && id.NetworkGeneration == 2 })
}
