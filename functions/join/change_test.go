package join

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"muster/functions/join/machine"
	"muster/runtime/spec"
	"muster/wire"
)

func TestMembers_PollsSilentSledsUntilTheDeadline(t *testing.T) {
	const deadline, brief, long = 4 * time.Second, 2500 * time.Millisecond, time.Hour
	for _, c := range []struct {
		name, peers string
		b, c        time.Duration // how long these sleds are frozen
		refusal     string
		within      time.Duration
	}{
		{"both wake", "a b d", brief, brief, "", brief},
		{"one wakes", "a b d", brief, long, "", deadline - pollMargin},
		{"the only sled that stays wakes", "b d e", brief, 0, "", brief},
		{"neither wakes", "a b d", long, long, "1 responded with a share, 2 did not respond", deadline - pollMargin},
		{"the silent sled is not needed", "a b d", 0, long, "", sledTimeout},
		{"waiting cannot help", "d e f", 0, long, "must stay", sledTimeout},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := frozenRack(t, machine.Completed, map[string]time.Duration{"b": c.b, "c": c.c})
				ctx, cancel := context.WithTimeout(t.Context(), deadline)
				defer cancel()
				started := time.Now()
				_, err := f.members(ctx, &spec.Request[wire.RackMembers]{
					IDs: []string{"r1"}, Body: wire.RackMembers{TrustQuorumPeers: sledsOf(strings.Fields(c.peers)...)},
				})
				if (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
					t.Errorf("got error %v, want %q", err, c.refusal)
				}
				if took := time.Since(started); took > c.within {
					t.Errorf("took %v of fake time, want at most %v", took, c.within)
				}
			})
		})
	}
}
