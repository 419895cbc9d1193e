package acceptance

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/nats-io/nats.go/jetstream"

	"muster/functions/rollout"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/runtime/spec"
	"muster/wire"
)

func TestRollout_CancelAndRemove(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		a, _ := startSeriesFixture(t, 2)
		js, _ := jetstream.New(a.nc)
		stream, err := js.Stream(t.Context(), wire.BucketStream(wire.BucketRollouts))
		if err != nil {
			t.Fatal(err)
		}
		stored := func(key string) (revisions uint64, deleted bool) {
			subject := wire.KeySubject(wire.BucketRollouts, key)
			info, err := stream.Info(t.Context(), jetstream.WithSubjectFilter(subject))
			last, lastErr := stream.GetLastMsgForSubject(t.Context(), subject)
			if err != nil || lastErr != nil {
				t.Fatal(key, err, lastErr)
			}
			return info.State.Subjects[subject], len(last.Data) == 0 && last.Header.Get(jetstream.MsgTTLHeader) != ""
		}
		a.roll("r", webVersion(2), toLinger, wire.RolloutRunning)
		a.waitStatus("a change", func(s wire.RolloutStatus) bool { return s.WaitingFor == "h00000 to be healthy" })
		a.request("rollout.remove.r", "").mustFailWith(t, wire.RolloutState)
		for range 2 {
			if s := a.rolloutOp("cancel"); s.State != wire.RolloutCancelled {
				t.Errorf("%+v", s)
			}
		}
		a.request("rollout.resume.r", "").mustFailWith(t, wire.RolloutState)
		a.begin("r", webVersion(2), toLinger).mustFailWith(t, wire.RolloutState) // that would lose its rollback
		a.checkVersions("21")
		a.roll("done", webVersion(3), toSucceed, wire.RolloutDone)
		for _, name := range []string{"r", "done"} {
			if n, _ := stored(name); n != 1 {
				t.Errorf("ended rollout %s has %d revisions", name, n)
			}
		}
		var removed wire.RolloutRemoved
		for _, want := range []bool{true, false} {
			if a.request("rollout.remove.r", "", wire.HeaderRequestID, fmt.Sprint(want)).mustDecode(t, &removed); removed.Changed != want {
				t.Errorf("%+v, want changed %t", removed, want)
			}
		}
		for _, key := range []string{"r", wire.RolloutBlockKey("r", 0)} {
			if n, deleted := stored(key); n != 1 || !deleted {
				t.Errorf("%s has %d revisions; the last is an expiring tombstone: %t", key, n, deleted)
			}
		}

		// A corrupt active rollout blocks every start until it is cancelled, and is not overwritten.
		a.roll("r", webVersion(4), toLinger, wire.RolloutRunning)
		a.request("rollout.remove.r", "", wire.HeaderRequestID, "true") // a retry does not remove the new one
		a.await("r", wire.RolloutRunning)
		a.put(wire.BucketRollouts, "r", "{broken")
		const other = `{"db":{"state":"up"}}`
		if e := a.begin("db", other, toSucceed).mustFailWith(t, wire.CorruptRecord); !strings.Contains(e.Message, "muster rollout cancel r") {
			t.Error(e.Message)
		}
		a.request("rollout.remove.r", "").mustFailWith(t, wire.CorruptRecord)
		if a.rolloutOp("cancel"); a.unfinished() != nil {
			t.Errorf("unfinished: %v", a.unfinished())
		}
		a.roll("db", other, toSucceed, wire.RolloutDone)
		if last, err := stream.GetLastMsgForSubject(t.Context(), wire.KeySubject(wire.BucketRollouts, "r")); err != nil || string(last.Data) != "{broken" {
			t.Errorf("the corrupt record was overwritten: %v", err)
		}
		a.request("rollout.remove.r", "").mustDecode(t, &removed)
		a.request("rollout.status.r", "").mustFailWith(t, wire.RolloutNotFound)
	})
}

// A change that is stored after the next rollout has read the declaration looks like another writer's.
// That rollout would skip the hive, and leave the cancelled version on it.
func TestRollout_CancelledChangeDoesNotOvertakeTheNextRollout(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		a, _ := cancelWithChangeInFlight(t, false)
		if s := a.roll("fix", webVersion(3), toSucceed, wire.RolloutDone); s.Done != 2 {
			t.Errorf("the fix should reach both hives: %+v", s)
		}
		a.checkVersions("33")
	})
}

func TestRollout_RollbackAfterCancelWithAChangeInFlight(t *testing.T) {
	for want, stored := range map[string]bool{"11": false, "21": true} {
		t.Run(fmt.Sprint("stored=", stored), func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				a, arrive := cancelWithChangeInFlight(t, stored)
				arrive()
				a.checkVersions(want)
				if s := a.rollBack("r"); s.LeftAlone != 0 {
					t.Errorf("the rollback skipped a hive: %+v", s)
				}
				a.checkVersions("11")
			})
		})
	}
}

// cancelWithChangeInFlight starts rollout "r" on two hives, and cancels it twice while its first change is
// delayed: the reply if stored is set, and otherwise the request. The delay lasts until another rollout is
// about to write, or until arrive is called.
func cancelWithChangeInFlight(t *testing.T, stored bool) (a *fakeFleet, arrive func()) {
	url := natstest.Start(t).URL()
	serveProcess(t, url, "declare")
	inFlight, release, answered := make(chan struct{}), make(chan struct{}), make(chan struct{})
	arrive = sync.OnceFunc(func() { close(release); <-answered })
	delay := func() { close(inFlight); <-release }
	var delayed atomic.Bool
	connectFunction(t, url, wire.Rollout, func(bus *runtime.Bus, log *slog.Logger) runtime.Function {
		return rollout.New(rollout.Deps{
			Rollouts: bus.Bucket(spec.Rollouts), Wanted: bus.Bucket(spec.Wanted), Reported: bus.Bucket(spec.Reported),
			Now: time.Now, NewID: uuid.NewString, Log: log,
			Ask: func(ctx context.Context, subject string, body, reply any) error {
				switch write, isWrite := body.(interface{ Headers() map[string]string }); {
				case !isWrite:
				case write.Headers()[wire.HeaderRollout] != "r":
					arrive()
				case !delayed.Swap(true):
					defer close(answered)
					if stored {
						defer delay()
					} else {
						delay()
					}
				}
				return bus.Ask(ctx, subject, body, reply)
			},
		})
	}).waitReady()
	a = startFakeFleet(t, url, 2, nil)
	a.begin("r", webVersion(2), toSucceed).mustDecode(t, &wire.RolloutStarted{})
	<-inFlight
	a.rolloutOp("cancel")
	a.rolloutOp("cancel")
	return a, arrive
}
