package steer

import (
	"slices"
	"testing"
	"time"
)

func TestDecide(t *testing.T) {
	const now = time.Minute
	alone := State{ID: "me"}
	follower, besideOlder := alone.Claimed("leader", true, now), alone.Claimed("older", false, now)
	serveOwnCallers := Decision{Local: "me", Helps: true}
	for _, c := range []struct {
		name         string
		state        State
		ready, leads bool
		after        time.Duration
		want         Decision
	}{
		{"the leader claims the role", alone, true, true, 0, Decision{Claims: true, Local: "me", Helps: true}},
		{"a new leader overrides the old one's claim", follower, true, true, 0, Decision{Claims: true, Local: "me", Helps: true}},
		{"a leader that is not ready leaves requests to the queue group", alone, false, true, 0, Decision{Helps: true}},
		{"an overloaded leader does so too", alone.Busy(now), true, true, 0, Decision{Helps: true}},
		{"until it has cooled down", alone.Busy(now), true, true, overloadCooldown, Decision{Claims: true, Local: "me", Helps: true}},
		{"a follower routes to the leader", follower, true, false, 0, Decision{Preferred: "leader", Local: "me"}},
		{"a follower that is not ready has no fallback", follower, false, false, 0, Decision{Preferred: "leader"}},
		{"no replica claims the role", alone, true, false, 0, serveOwnCallers},
		{"the leader is silent", follower, true, false, Timeout, serveOwnCallers},
		{"the leader has left", follower.Released("leader"), true, false, 0, serveOwnCallers},
		{"another replica has left", follower.Released("other"), true, false, 0, Decision{Preferred: "leader", Local: "me"}},
		{"an older replica attracts requests through the queue group", besideOlder, true, false, 0, Decision{}},
		{"the leader outranks an older replica", besideOlder.Claimed("leader", true, now), true, false, 0, Decision{Preferred: "leader", Local: "me"}},
		{"the older replica is silent", besideOlder, true, false, Timeout, serveOwnCallers},
		{"a replica ignores its own heartbeat", alone.Claimed("me", true, now), true, false, 0, serveOwnCallers},
		{"an id must be one token of a subject", alone.Claimed("a.>", true, now), true, false, 0, serveOwnCallers},
	} {
		if got := c.state.Decide(c.ready, c.leads, now+c.after); got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
}

func TestWithCopiesCopiesOnlyRequests(t *testing.T) {
	got := WithCopies([]string{"muster.declare.set.>", "$KV.hives.>"})
	if want := []string{"muster.declare.set.>", "_TO.*.muster.declare.set.>", "$KV.hives.>"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
