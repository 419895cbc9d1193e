package level

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go/micro"

	"muster/internal/deployment"
	"muster/internal/release"
)

func TestAdvance(t *testing.T) {
	type state = release.State
	for _, c := range []struct {
		from     state
		obstacle string
		want     state
	}{
		{state{Level: 4, Waiting: "n1"}, "", state{Level: release.Current}},
		{state{Level: 4, Waiting: "n1"}, "n2", state{Level: 4, Waiting: "n2"}},
		{state{Level: 4, Held: true}, "", state{Level: 4, Held: true}},
		{state{Level: release.Current}, "n1", state{Level: release.Current}},
		{state{Level: 99}, "", state{Level: 99}},
	} {
		if got := advance(c.from, c.obstacle); got != c.want {
			t.Errorf("%+v with the obstacle %q becomes %+v, want %+v", c.from, c.obstacle, got, c.want)
		}
	}
}

func TestObstacleAmong(t *testing.T) {
	replicas := func(version string) []micro.Ping {
		return []micro.Ping{{ServiceIdentity: micro.ServiceIdentity{ID: "r1", Metadata: map[string]string{release.Key: version}}}}
	}

	upgraded := deployment.Answer{Level: release.Current}
	for _, c := range []struct {
		node     deployment.Answer
		replicas []micro.Ping
		want     string
	}{
		{upgraded, replicas("99"), ""},
		{upgraded, replicas("4"), "r1 runs the fourth release (c9e60e17)"},
		{upgraded, nil, "no replica"},
		{deployment.Answer{Node: "n2"}, replicas("4"), "n2 runs an older release"},
		{deployment.Answer{Node: "n2", Unreachable: true}, replicas("99"), "n2 is down"},
	} {
		got := obstacleAmong([]deployment.Answer{upgraded, c.node}, c.replicas)
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
