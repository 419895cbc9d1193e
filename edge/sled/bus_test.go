package sled

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"muster/functions/join/quorum"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestBus_Quorum(t *testing.T) {
	for _, n := range []int{3, 5} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				f := newFleet(t, n)
				f.up(boards(n)...)
				f.formQuorum(1, nil, board(1), boards(n)...)
				first := f.unlock(board(2))
				if len(first.From) != quorum.Threshold(n) {
					t.Errorf("%+v", first)
				}
				f.formQuorum(2, ptr(uint64(1)), board(3), boards(n)...)
				second := f.unlock(board(1)) // its sled runs meanwhile
				if len(second.Prior) != 1 || second.Prior[0].Fingerprint != first.Fingerprint || second.Fingerprint == first.Fingerprint {
					t.Errorf("%+v after %+v", second, first)
				}
				for _, b := range boards(n) {
					f.mustRequest(b, wire.SledStart, startRequest(), nil)
					var written wire.SledNetworkDone
					f.mustRequest(b, wire.SledNetwork, networkRequest(7), &written)
					id := f.identity(b)
					if written.Generation != 7 || id.NetworkGeneration != 7 || !id.Started || epochOrZero(id.CommittedEpoch) != 2 || *id.RackID != rack {
						t.Errorf("%+v, %+v", written, id)
					}
				}
				for _, b := range boards(n) {
					f.mustRequest(b, wire.SledReset, wire.SledForget{RackID: rack}, nil)
					f.mustRequest(b, wire.SledReset, wire.SledForget{RackID: rack}, nil)
					if id := f.identity(b); id.RackID != nil || id.PreparedEpoch != nil || id.Started || id.NetworkGeneration != 0 {
						t.Errorf("after the reset: %+v", id)
					}
				}
				f.formQuorum(1, nil, board(2), boards(n)...)
			})
		})
	}
}

func TestBus_CoordinatorRestartedInTheMiddle(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newFleet(t, 5)
		f.up(boards(4)...)
		prepares, err := f.bus.Conn().SubscribeSync(wire.SledSubjects(wire.SledPrepare))
		if err != nil {
			t.Fatal(err)
		}
		if err := f.bus.Conn().Flush(); err != nil {
			t.Fatal(err)
		}
		f.mustRequest(board(1), wire.SledReconfigure, reconfigureRequest(1, nil, boards(5)...), nil)
		config := f.waitForAcks(board(1), 4)
		f.down(board(1))
		f.up(board(5))
		f.up(board(1))
		if again := f.waitForAcks(board(1), 5); !again.Equal(config) {
			t.Error("the restarted coordinator has a different configuration")
		}
		seen := map[string]int{} // by commitments
		for range 4 {            // the coordinator prepares itself without NATS
			m, err := prepares.NextMsg(10 * time.Second)
			if err != nil {
				t.Fatal(err)
			}
			seen[m.Header.Get(wire.HeaderCommitments)]++
		}
		if err := prepares.Unsubscribe(); err != nil {
			t.Fatal(err)
		}
		if len(seen) != 1 || seen[""] > 0 {
			t.Errorf("prepares of one deal came with %d commitments: %v", len(seen), seen)
		}
		f.commit(1, boards(5)...)
		f.down(board(1))
		f.down(board(2))
		if u := f.unlock(board(5)); u.Epoch != 1 {
			t.Errorf("%+v", u)
		}
	})
}

// The server restarts during the distribution. The coordinator continues, and the sleds announce
// themselves again.
func TestBus_ServerRestartedInTheMiddle(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newFleet(t, 4)
		f.up(boards(3)...)
		f.mustRequest(board(1), wire.SledReconfigure, reconfigureRequest(1, nil, boards(4)...), nil)
		f.waitForAcks(board(1), 3)
		f.node.Restart()
		f.up(board(4))
		f.waitForAcks(board(1), 4)
		f.commit(1, boards(4)...)
		for _, b := range boards(4) {
			natstest.Eventually(t, waitTimeout, b.String()+" is announced as a member", func() bool {
				return strings.Contains(f.announced(b), `"committed_epoch":1`)
			})
		}
	})
}

// The sled starts before the server is up and before the bucket exists.
func TestBus_SledStartsBeforeTheServer(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Reserve(t)
		log := &logBuffer{}
		bus, err := runtime.Connect(runtime.Options{Name: "sled", Dial: runtime.URL(node.URL()), Log: log.logger()})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(context.Background())
		done := make(chan error, 1)
		go func() {
			done <- Run(ctx, Config{Baseboard: board(1), Dir: t.TempDir(), Bus: bus, Log: log.logger(), Output: log})
		}()
		natstest.Eventually(t, waitTimeout, "the failed announcement is logged", func() bool {
			return strings.Contains(log.String(), "announcement failed")
		})
		node.Up()
		f := &fleet{t: t, node: node, log: log}
		f.bus = f.connect("caller")
		natstest.Eventually(t, waitTimeout, "the sled replies", func() bool { return f.request(board(1), wire.SledIdentity, nil, nil) == nil })
		f.bus.Bucket(runtime.Sleds)
		natstest.Eventually(t, waitTimeout, "the sled is announced", func() bool { return f.announced(board(1)) != "" })
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		end, stop := context.WithTimeout(context.Background(), waitTimeout)
		defer stop()
		bus.Close(end)
	})
}

// The largest rack, with each request sent to all sleds at once.
func TestBus_ARackOf32(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newFleet(t, 32)
		f.up(boards(32)...)
		f.mustRequest(board(1), wire.SledReconfigure, reconfigureRequest(1, nil, boards(32)...), nil)
		f.waitForAcks(board(1), 32)
		all := func(op string, body any) {
			var work sync.WaitGroup
			for _, b := range boards(32) {
				work.Go(func() {
					if err := f.request(b, op, body, nil); err != nil {
						t.Errorf("%s of %v: %v", op, b, err)
					}
				})
			}
			work.Wait()
		}
		all(wire.SledCommit, quorum.Commit{RackID: rack, Epoch: 1})
		all(wire.SledStart, startRequest())
		all(wire.SledNetwork, networkRequest(1))
		if u := f.unlock(board(32)); len(u.From) != 17 {
			t.Errorf("%+v", u)
		}
	})
}
