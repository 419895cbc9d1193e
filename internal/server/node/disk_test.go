package node

import (
	"log/slog"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
)

// A test write succeeds despite one damaged file, and has no result while it hangs.
func TestCheckDisk_FailsWithoutAFailedTestWrite(t *testing.T) {
	t.Parallel()
	members, err := ParseMembers("127.0.0.1", nil)
	must(t, err)
	n, err := Start(Config{
		Members: members, Listen: Address{"127.0.0.1", server.RANDOM_PORT}, Store: t.TempDir(), MaxFileStore: 1 << 30,
		Log: slog.New(slog.DiscardHandler), Restart: func(error) {},
	})
	must(t, err)
	defer n.Stop()
	if c := n.checkDisk(); !c.OK {
		t.Fatalf("a healthy disk: %+v", c)
	}
	n.srv.Errorf("Filestore [S] Critical write error: %v", syscall.EIO)
	if c := n.checkDisk(); c.OK || !strings.Contains(c.Detail, n.Store) || !strings.Contains(c.Detail, syscall.EIO.Error()) {
		t.Errorf("after a write error: %+v", c)
	}

	hung := &Node{Config: Config{Members: members}, disk: diskState{probedAt: time.Now().Add(-2 * hungAfter)}}
	if c := hung.checkDisk(); c.OK {
		t.Errorf("while a test write hangs: %+v", c)
	}
}
