//go:build releases

package test

import (
	"strings"
	"testing"

	"muster/wire"
)

// Sleds of the first release coordinate a change, are added and removed, and take a config only when it is confirmed.
func releasedSledsChange(t *testing.T, file string) {
	f := newFleet(t)
	f.serve("join")
	for _, serial := range []string{"a", "d"} {
		launchReleased(t, file, "sled", "--nats", f.sled(serial).line.URL(), "--part", "913-0000019", "--serial", serial, "--store", t.TempDir())
		f.identity(serial)
	}
	f.run("b", "c", "e")
	f.joined("a", "b", "c")
	e := ask(t, f.nc, "muster.join.configure.r1", configureBody("172.20.15.23", "1m")).refused(t, wire.InvalidRequest)
	if !strings.Contains(e.Message, board("a").String()) {
		t.Errorf("the refusal: %s", e.Message)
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
