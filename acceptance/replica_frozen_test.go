//go:build faults

package acceptance

import (
	"context"
	"errors"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime/natstest"
	"muster/wire"
)

// A request whose caller gave up while its replica was frozen is not carried out when that goes on: other replicas have
// acknowledged newer ones since.
func TestFrozenReplica_WhatNobodyWaitsForChangesNothing(t *testing.T) {
	t.Parallel()
	s := natstest.Start(t)
	frozen := serveProcess(t, s.URL(), "declare")
	other := startReplica(t, s.URL(), "other")
	nc := natstest.Connect(t, s.URL())

	requests := map[string][]string{ // by hive, what is sent beside the body
		"said":    {wire.HeaderTimeout, "300ms"},
		"silent":  nil, // as by nats req
		"with-id": {wire.HeaderTimeout, "300ms", wire.HeaderRequestID, "once"},
	}
	for hive := range requests {
		mustRequest(t, nc, "muster.declare.set."+hive+".a", stateBody("up")).mustSucceed(t) // so that it has a guess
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

// wantUntouched has the replica that went on change another agent of the hive: what came to it before is done then.
func wantUntouched(t *testing.T, nc *nats.Conn, hive string, last uint64) {
	t.Helper()
	var after wire.Declaration
	natstest.Eventually(t, startLimit, "the replica that was frozen serves again", func() bool {
		a, err := tryRequest(nc, time.Second, "muster.declare.set."+hive+".b", stateBody("up"))
		after = a.decl
		return err == nil && a.failure == nil
	})
	if got := after.Agents["a"].State; got != "up" {
		t.Errorf("%s: the agent is %s, by a request that nobody waits for", hive, got)
	}
	history, err := wantedBucket(t, nc).kv.History(testContext(t), hive)
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range history {
		if r.Revision() > last && r.Revision() != after.Revision {
			t.Errorf("%s: after the last acknowledged change somebody stored %s", hive, r.Value())
		}
	}
}
