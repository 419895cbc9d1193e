package ship

import (
	"testing"

	"muster/wire"
)

func TestFollower_TitleShowsDown(t *testing.T) {
	for down, want := range map[bool]string{false: "web updating version=2", true: "web updating version=2 down"} {
		status := wire.AppStatus{AppLine: wire.AppLine{App: "web", State: wire.AppUpdating, Version: 2, Down: down}}
		if got := new(Follower).stateOf(t.Context(), status).Title; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
