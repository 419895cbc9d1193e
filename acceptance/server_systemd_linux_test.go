package acceptance

import (
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// This file tests what the systemd units rely on: notifications and exit codes.

// notified is a program with the messages that it has sent to its $NOTIFY_SOCKET.
type notified struct {
	*program
	messages *syncBuffer
}

func launchNotified(t *testing.T, args ...string) notified {
	t.Helper()
	socket, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: fmt.Sprintf("@muster-test-%d-%p", os.Getpid(), &args)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { socket.Close() })
	n := notified{newProgram(t, args...), &syncBuffer{}}
	go func() { _, _ = io.Copy(n.messages, socket) }()
	n.cmd.Env = append(n.cmd.Env, "NOTIFY_SOCKET="+socket.LocalAddr().String(), "INVOCATION_ID=test")
	n.start()
	return n
}

func (n notified) waitMessage(text string) {
	n.t.Helper()
	natstest.Eventually(n.t, clusterLimit, "the message "+text, func() bool { return strings.Contains(n.messages.String(), text) })
}

// waitServing waits for the message that ends the start with an empty status.
func (n notified) waitServing() {
	n.t.Helper()
	natstest.Eventually(n.t, clusterLimit, "READY=1", func() bool { return strings.HasSuffix(n.messages.String(), "READY=1\nSTATUS=") })
	n.waitReady()
}

func (n notified) checkNotReady() {
	n.t.Helper()
	if messages := n.messages.String(); strings.Contains(messages, "READY=1") {
		n.t.Errorf("ready too early: %q", messages)
	}
}

// An operator starts each node of a new cluster only once systemctl has returned for the one before.
func TestSystemd_NodesStartInTurn(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := newServerCluster(t, 3, nodePorts(t))
	start := func(i int) notified {
		n := launchNotified(t, c.nodeArgs(i)...)
		c.nodes[i] = n.program
		return n
	}
	first := start(0)
	first.waitMessage("READY=1\nSTATUS=not ready: no contact with " + c.hosts[1])
	for _, n := range []notified{first, start(1), start(2)} {
		n.waitServing()
	}

	// A node with data makes no such exception, or a rolling restart would go on without it.
	for i := range c.nodes {
		c.stop(i, syscall.SIGKILL)
	}
	first = start(0)
	first.waitMessage("STATUS=not ready: ")
	time.Sleep(6 * time.Second) // longer than a new node waits for the others
	first.checkNotReady()
	c.start(1)
	c.start(2)
	first.waitServing()
}

func TestSystemd_Restore(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	old := startServerCluster(t, 1)
	old.asAdmin("backup", old.path("backup"))
	old.stop(0, syscall.SIGTERM)
	c := newServerCluster(t, 1, nodePorts(t))
	n := launchNotified(t, c.nodeArgs(0, "--restore", old.path("backup"), "--drop-users")...)
	n.waitServing()
	if before, _, _ := strings.Cut(n.messages.String(), "READY=1"); !strings.Contains(before, "restoring the backup") {
		t.Errorf("messages: %q", n.messages)
	}
}

func TestSystemd_ServeWaitsForNATS(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	server := natstest.Reserve(t)
	n := launchNotified(t, "serve", "--nats", server.URL(), "--http", "127.0.0.1:0")
	n.waitMessage("STATUS=not ready: ")
	n.checkNotReady()
	server.Up()
	n.waitServing()
}

// The unit gives --listen without a port, so that OPTIONS can choose one with --host.
func TestSystemd_ListensOnThePortOfHost(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := newServerCluster(t, 1, nodePorts(t))
	c.start(0, "--listen", "127.0.0.1").waitReady()
	c.asAdmin("declare", "list")
}

// The units do not restart after exit code 2, so no fault that may pass by itself must cause it.
func TestSystemd_ExitCodes(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := newServerCluster(t, 1, nodePorts(t))
	node := launchNotified(t, c.nodeArgs(0)...)
	node.waitServing()
	c.nodes[0] = node.program
	second := newServerCluster(t, 1, nodePorts(t))
	for _, listen := range []string{"4222", "127.0.0.1:0", "127.0.0.1:x", "a b"} {
		c.refused(2, "--listen", second.nodeArgs(0, "--listen", listen)...)
	}
	c.refused(6, "address already in use", second.nodeArgs(0, "--listen", c.hosts[0])...)
	c.refused(6, "in use by another process", c.nodeArgs(0)...)

	const unreadable = "/proc/self/mem" // reading its first page fails like a bad disk
	c.refused(6, "input/output error", second.nodeArgs(0, "--secret-file", unreadable)...)
	c.refused(6, "input/output error", "hive", "--token-file", unreadable, "--store", c.path("h1"))

	// SIGQUIT takes the Go runtime's path for a panic or a fatal error.
	c.nodes[0].signal(syscall.SIGQUIT)
	if code := c.nodes[0].waitExit(clusterLimit); code != -1 {
		t.Errorf("a crash exits with %d, want a signal", code)
	}
}
