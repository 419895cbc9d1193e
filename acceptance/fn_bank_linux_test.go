package acceptance

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/custom"
	"muster/internal/release"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// In these tests a bank moves money by every kind of queued work. Each step of each transfer must be
// applied exactly once, without a dead letter. RAPID_SEED selects the transfers and the faults. By
// default the seed is random, and is logged.

// longFreeze outlasts the leases and the acknowledgement timeouts, so that others take over the work
// that the frozen node still holds.
const longFreeze = 35 * time.Second

func TestBank_UpgradeAndFaultsOnOneNode(t *testing.T) {
	tier.Slow(t)
	t.Parallel()

	b := startHostedBank(t, 1, buildReleased(t, fourthRelease))
	b.upgradeWithPendingWork(syscall.SIGKILL)

	b.during(func() { b.kill(0) })
	b.during(func() { b.freeze(0, 2*time.Second) })
	b.during(b.deploy)
	b.checkExact()
}

func TestBank_UpgradeThreeNodesWithPendingWork(t *testing.T) {
	tier.Full(t)
	t.Parallel()

	b := startHostedBank(t, 3, buildReleased(t, fourthRelease))
	b.upgradeWithPendingWork(syscall.SIGTERM)

	b.during(func() { b.kill(b.random.IntN(3)) })
	b.checkExact()
}

// Old and current nodes take over each other's work.
func TestBank_FaultsDuringARollingUpgrade(t *testing.T) {
	tier.Full(t)
	t.Parallel()

	b := startHostedBank(t, 3, buildReleased(t, fourthRelease))
	for _, node := range b.random.Perm(3) {
		b.during(func() { b.upgrade(node, syscall.SIGTERM) })
		b.during(b.deploy)
		b.during(func() { b.kill(b.random.IntN(3)) })
		b.during(func() { b.freeze(b.random.IntN(3), b.randomTime(15*time.Second)) })
	}
	b.during(b.waitPendingKeys)
	b.checkExact()
}

func TestBank_RandomFaults(t *testing.T) {
	tier.Full(t)
	t.Parallel()

	for name, nodes := range map[string]int{"one": 1, "three": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			b := startHostedBank(t, nodes, "")
			faults := []func(){b.deploy, b.deploy, func() { b.kill(b.random.Perm(nodes)...) }}
			for i, duration := range []time.Duration{3 * time.Second, 12 * time.Second, longFreeze} {
				node := i % nodes
				faults = append(faults, func() { b.kill(node) }, func() { b.freeze(node, duration) })
			}

			for _, i := range b.random.Perm(len(faults)) {
				b.during(faults[i])
			}
			b.checkExact()
		})
	}
}

// A leader that steps down and returns can leave a message id in process for good, and can copy events twice.
func TestBank_QuickElections(t *testing.T) {
	tier.Full(t)
	t.Parallel()

	b := startHostedBank(t, 3, "")
	b.waitPendingKeys()
	for _, stream := range []string{wire.StreamTriggers, custom.EventStream("bank"), wire.BucketStream(custom.Bucket("bank"))} {
		for range 4 {
			b.during(func() { b.forceElections(stream, 6) })
		}
	}
	b.checkExact()
}

func (b *hostedBank) forceElections(stream string, n int) {
	b.t.Helper()

	b.note("%d elections of %s", n, stream)
	for range n {
		natstest.Eventually(b.t, clusterLimit, "the leader steps down", func() bool {
			var reply struct{ Success bool }
			m, err := b.conns[0].Conn().Request("$JS.API.STREAM.LEADER.STEPDOWN."+stream, nil, time.Second)
			return err == nil && json.Unmarshal(m.Data, &reply) == nil && reply.Success
		})
	}
}

func (b *hostedBank) randomTime(limit time.Duration) time.Duration {
	return time.Duration(b.random.Int64N(int64(limit)))
}

// during injects a fault in the second half of a burst. It does not wait for the transfers to finish,
// so the next fault may hit their recovery.
func (b *hostedBank) during(fault func()) {
	b.t.Helper()

	b.burst(transferKinds, false)
	<-time.After(burstTime/2 + b.randomTime(burstTime/2))
	fault()

	b.waitNodes()
	b.waitAccepted()
	b.audit()
}

// kill kills nodes, and restarts each with the binary that it had.
func (b *hostedBank) kill(nodes ...int) {
	b.t.Helper()

	for _, i := range nodes {
		b.note("kill node %d", i+1)
		b.cluster.stop(i, syscall.SIGKILL)
	}

	b.burst(transferKinds, false)
	if len(nodes) < len(b.cluster.nodes) {
		b.waitAccepted()
	}

	for _, i := range nodes {
		same := *b.cluster
		same.binary = same.nodes[i].cmd.Path
		same.start(i)
	}
}

func (b *hostedBank) freeze(node int, duration time.Duration) {
	b.t.Helper()

	b.note("freeze node %d for %v", node+1, duration)
	b.cluster.nodes[node].freeze()

	b.burst(transferKinds, false)
	<-time.After(duration)
	b.cluster.nodes[node].signal(syscall.SIGCONT)
}

// upgrade restarts a node with the current binary, which from then on also runs the commands.
func (b *hostedBank) upgrade(node int, signal syscall.Signal) {
	b.t.Helper()

	b.note("upgrade node %d", node+1)
	b.cluster.stop(node, signal)
	b.cluster.binary = ""
	b.cluster.start(node)
	b.waitNodes()
}

// upgradeWithPendingWork has the release accept two sets of transfers that it cannot finish, upgrades
// the nodes one at a time, and then lets the transfers go on.
func (b *hostedBank) upgradeWithPendingWork(signal syscall.Signal) {
	b.t.Helper()

	b.queueRetries()
	b.queueInOutbox()
	if pending := len(b.audit()); pending != len(b.transfers) {
		b.t.Fatalf("only %d of %d transfers are pending before the upgrade", pending, len(b.transfers))
	}

	for _, node := range b.random.Perm(len(b.cluster.nodes)) {
		b.upgrade(node, signal)
	}

	b.limitTriggerSize(-1)
	b.house.open()
	b.callAccounts("open")
	b.during(b.waitPendingKeys)
}

// waitPendingKeys waits until both functions may use pending keys, so that later faults hit those.
func (b *hostedBank) waitPendingKeys() {
	b.t.Helper()

	for _, function := range bankFunctions {
		retry(b.t, "the level of "+function, func(ctx context.Context) (bool, error) {
			m, err := b.conns[0].Conn().RequestWithContext(ctx, custom.EventsSubject(function, function), []byte(`{"level":true}`))
			if err != nil {
				return false, err
			}

			var reply custom.FunctionLevel
			if err := json.Unmarshal(m.Data, &reply); err != nil || reply.Level.Level < release.PendingKeys {
				return false, fmt.Errorf("the registry replies %s", m.Data)
			}
			return true, nil
		})
	}
}

// queueRetries leaves transfers that have passed the outbox, and fail until the bank is opened.
func (b *hostedBank) queueRetries() {
	b.t.Helper()

	transfers := b.burst(transferKinds, true)
	b.waitAccepted()

	isUntried := func(t bankTransfer) bool { return strings.HasSuffix(t.Kind, "fetch") && !b.house.hasSeen(t) }
	natstest.Eventually(b.t, clusterLimit, "the release tries each fetch, and empties its outboxes", func() bool {
		return !slices.ContainsFunc(transfers, isUntried) && b.countOutbox("bank")+b.countOutbox("branch") == 0
	})
}

// queueInOutbox leaves transfers in the outboxes and in the stream of the bank's subjects, by making
// the triggers stream refuse every message.
func (b *hostedBank) queueInOutbox() {
	b.t.Helper()

	b.limitTriggerSize(1)
	kinds := slices.DeleteFunc(slices.Clone(transferKinds), func(kind string) bool { return kind == "trigger" })
	b.burst(kinds, false)
	b.waitAccepted()

	natstest.Eventually(b.t, clusterLimit, "both outboxes and the subjects' stream hold work", func() bool {
		return b.countOutbox("bank") > 0 && b.countOutbox("branch") > 0 && b.countStored(custom.SourceStream("bank"), ">") > 0
	})
}

// limitTriggerSize sets the size of the largest trigger that JetStream accepts; -1 for any.
func (b *hostedBank) limitTriggerSize(bytes int32) {
	b.t.Helper()

	retry(b.t, "edit the triggers stream", func(ctx context.Context) (jetstream.Stream, error) {
		stream, err := b.conns[0].Stream(ctx, wire.StreamTriggers)
		if err != nil {
			return nil, err
		}

		config := stream.CachedInfo().Config
		config.MaxMsgSize = bytes
		return b.conns[0].UpdateStream(ctx, config)
	})
}
