//go:build releases

package acceptance

import (
	"strings"
	"testing"

	"muster/wire"
)

// Released sleds coordinate a change, and are added and removed. Those of the first release cannot
// put a network config on trial.
func TestReleased_RackChanges(t *testing.T) { eachRelease(t, releasedSledsChange) }

func releasedSledsChange(t *testing.T, release, file string) {
	f := newFleet(t)
	f.serve("join")
	for _, serial := range []string{"a", "d"} {
		launchReleased(t, file, "sled", "--nats", f.sled(serial).line.URL(), "--part", "913-0000019", "--serial", serial, "--store", t.TempDir())
		f.identity(serial)
	}
	f.run("b", "c", "e")
	f.joined("a", "b", "c")
	if release == firstRelease {
		e := ask(t, f.nc, "muster.join.configure.r1", configureBody("172.20.15.23", "1m")).refused(t, wire.InvalidRequest)
		if !strings.Contains(e.Message, board("a").String()) {
			t.Errorf("the refusal: %s", e.Message)
		}
	}
	f.change("configure", configureBody("172.20.15.23", "0s"))
	f.changed(wire.OutcomeDone)
	for _, members := range [][]string{{"a", "b", "c", "d"}, {"b", "d", "e"}} {
		f.change("members", membersBody(members...))
		f.changed(wire.OutcomeDone)
	}
	waitIdentity(t, f.nc, "a", "is free", func(id wire.Identity) bool { return id.RackID == nil })
	waitIdentity(t, f.nc, "d", "has everything", func(id wire.Identity) bool { return id.Started && id.NetworkGeneration == 2 })
}
