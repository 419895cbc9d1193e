package acceptance

import (
	"context"
	"errors"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// A request that timed out while its replica was frozen is not applied when the replica resumes,
// because other replicas have acknowledged newer changes since.
func TestFrozenReplica_ExpiredRequestsChangeNothing(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := natstest.Start(t)
	frozen := serveProcess(t, s.URL(), "declare")
	other := startReplica(t, s.URL(), "other")
	nc := natstest.Connect(t, s.URL())

	requests := map[string][]string{ // headers by hive
		"said":    {wire.HeaderTimeout, "300ms"},
		"silent":  nil, // as sent by nats req
		"with-id": {wire.HeaderTimeout, "300ms", wire.HeaderRequestID, "once"},
	}
	for hive := range requests {
		mustRequest(t, nc, "muster.declare.set."+hive+".a", stateBody("up")).mustSucceed(t) // so that the replica caches the record
	}
	const applied = "muster.declare.set.applied.a"
	mustRequest(t, nc, applied, stateBody("up"), wire.HeaderRequestID, "applied").mustSucceed(t)
	frozen.freeze()
	var retry sync.WaitGroup
	defer retry.Wait()
	retry.Go(func() { // too old when the replica wakes, but its first attempt is stored
		a, err := tryRequest(nc, startLimit/2, applied, stateBody("up"), wire.HeaderRequestID, "applied")
		if err == nil && a.failure != nil && a.failure.Details["outcome"] == wire.NotApplied {
			t.Errorf("the retry of a stored change got %s", a.raw)
		}
	})
	var callers sync.WaitGroup
	for hive, headers := range requests {
		limit := 300 * time.Millisecond
		if headers == nil {
			limit = 5 * time.Second
		}
		callers.Go(func() {
			if _, err := tryRequest(nc, limit, "muster.declare.set."+hive+".a", stateBody("destroyed"), headers...); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s: a frozen replica answers: %v", hive, err)
			}
		})
	}
	callers.Wait()
	last := map[string]uint64{}
	for hive := range requests {
		mustRequest(t, nc, other.subject("set."+hive+".a"), stateBody("offline")).mustSucceed(t)
		last[hive] = mustRequest(t, nc, other.subject("set."+hive+".a"), stateBody("up")).mustSucceed(t).Revision
	}
	frozen.signal(syscall.SIGCONT)
	for hive := range requests {
		wantUntouched(t, nc, hive, last[hive])
	}
}

// wantUntouched has the resumed replica change another agent of the hive, which proves that it has
// handled the earlier requests.
func wantUntouched(t *testing.T, nc *nats.Conn, hive string, last uint64) {
	t.Helper()
	var after wire.Declaration
	natstest.Eventually(t, startLimit, "the resumed replica serves again", func() bool {
		a, err := tryRequest(nc, time.Second, "muster.declare.set."+hive+".b", stateBody("up"))
		after = a.decl
		return err == nil && a.failure == nil
	})
	if got := after.Agents["a"].State; got != "up" {
		t.Errorf("%s: an expired request set the agent to %s", hive, got)
	}
	history, err := wantedBucket(t, nc).kv.History(testContext(t), hive)
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range history {
		if r.Revision() > last && r.Revision() != after.Revision {
			t.Errorf("%s: %s was stored after the last acknowledged change", hive, r.Value())
		}
	}
}
