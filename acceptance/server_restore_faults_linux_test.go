package acceptance

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/client"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// TestServerRestore_Killed kills the restoring node at each step in turn. Every attempt begins with what
// the previous one has left. On a busy machine a kill can come too late, and then the data must be complete.
func TestServerRestore_Killed(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const hives, revisions = 20, 2000
	file := backUpFleet(t, func(nc *nats.Conn) { storeRevisions(t, nc, hives, revisions) })
	for nodes, steps := range map[int][]string{
		1: {"stream=" + wire.StreamEvents, "creating the streams", "restoring the audit"},
		3: {"replicating the streams"}, // each kill may cost an election
	} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			t.Parallel()
			c := newServerCluster(t, nodes, nodePorts(t))
			for i := 1; i < nodes; i++ {
				c.start(i)
			}
			for _, step := range steps {
				n := c.start(0, "--restore", file)
				for deadline := time.Now().Add(clusterLimit); !strings.Contains(n.err.String(), step); <-time.After(time.Millisecond) {
					if !n.running() || time.Now().After(deadline) {
						t.Fatalf("the restore did not reach %q", step)
					}
				}
				<-time.After(5 * time.Millisecond) // into the step
				c.stop(0, syscall.SIGKILL)
				n = c.start(0)
				natstest.Eventually(t, clusterLimit, "the node is ready or exits", func() bool { return isReady(n) || !n.running() })
				if isReady(n) {
					t.Logf("the restore had finished before the kill at %q", step)
					break
				} else if !strings.Contains(n.err.String(), "a restore was interrupted") || slices.ContainsFunc(c.nodes, isReady) {
					t.Fatalf("after a kill at %q, a node serves, or the error is wrong", step)
				}
			}
			if !c.nodes[0].running() {
				c.start(0, "--restore", file)
			}
			c.waitReady()
			admin := c.connect(c.admin(0))
			createAgent(t, admin, "after", "a", "")
			last := retry(t, "view", func(ctx context.Context) (*wire.Declaration, error) { return client.Declare(admin).View(ctx, "after") })
			changes := []ackedChange{{"after", "a", last.Revision}}
			for i := range revisions {
				changes = append(changes, ackedChange{fmt.Sprint("h", i%hives), "agent-0", uint64(i + 1)})
			}
			checkStored(t, admin, changes)
			if _, err := os.Stat(c.store(0) + "/data/restore"); err == nil {
				t.Error("the staged files are left")
			}
		})
	}
}

// A restore that has lost a node says so, because it would otherwise look slow.
func TestServerRestore_NamesAMissingNode(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	file := backUpFleet(t, func(nc *nats.Conn) { storeRevisions(t, nc, 20, 2000) })
	c := newServerCluster(t, 3, nodePorts(t))
	c.start(1)
	c.start(2)
	n := c.start(0, "--restore", file)
	natstest.Eventually(t, clusterLimit, "the restore begins", func() bool { return strings.Contains(n.err.String(), "restoring a stream") })
	c.stop(2, syscall.SIGKILL)
	natstest.Eventually(t, clusterLimit, "the restore names the node, or fails with the same advice", func() bool {
		return strings.Contains(n.err.String(), "which the restore needs") || strings.Contains(n.err.String(), "that all nodes are up")
	})
}

func isReady(p *program) bool { return readyLine.MatchString(p.out.String()) }

// A restore onto a full disk says so, frees what it has written, and works once there is room.
func TestServerRestore_FullDisk(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	file := backUpFleet(t, func(nc *nats.Conn) { uploadRandom(t, nc, 20e6) })
	c := newServerCluster(t, 1, nodePorts(t))
	disk := newSmallDisk(t, c.store(0))
	disk.fill(12 << 20)
	n := disk.launch(c.nodeArgs(0, "--restore", file)...)
	if code := n.waitExit(clusterLimit); code != 6 || !strings.Contains(n.err.String(), "no space left on device; check the disks") {
		t.Errorf("the restore exited with %d", code)
	}
	if _, err := os.Stat(disk.dir + "/data/restore"); err == nil {
		t.Error("the staged files are left")
	}
	disk.free()
	disk.launch(c.nodeArgs(0, "--restore", file)...).waitReady()
}
