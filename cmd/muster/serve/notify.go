package serve

import (
	"errors"
	"log/slog"
	"net"
	"os"
	"strings"
	"time"

	"muster/internal/server/node"
)

// notifier reports the startup progress of a unit with Type=notify to systemd; see sd_notify(3).
// Without $NOTIFY_SOCKET it does nothing.
type notifier struct {
	socket  string
	log     *slog.Logger
	started time.Time
	last    string // the last message
}

func newNotifier(log *slog.Logger) *notifier {
	return &notifier{socket: os.Getenv("NOTIFY_SOCKET"), log: log, started: time.Now()}
}

// notReady shows the cause in systemctl status.
func (n *notifier) notReady(cause string) { n.send(statusField(cause)) }

// ready reports that startup is complete, and clears the status, which nothing would keep up to
// date.
func (n *notifier) ready() { n.send("READY=1\nSTATUS=") }

// contactTime is how long a node needs to reach other nodes that are running.
const contactTime = 5 * time.Second

// settingUp is like notReady for a node whose cluster is not set up yet. If other nodes are
// missing, it reports readiness anyway, because the operator or script that waits for this node may
// start them next.
func (n *notifier) settingUp(cause error) {
	if errors.Is(cause, node.ErrNoContact) && time.Since(n.started) > contactTime {
		n.send("READY=1\n" + statusField(cause.Error()))
	} else {
		n.notReady(cause.Error())
	}
}

func statusField(cause string) string {
	return "STATUS=not ready: " + strings.ReplaceAll(cause, "\n", " ")
}

// notifyTimeout limits the wait for room in the socket's queue.
const notifyTimeout = 10 * time.Second

func (n *notifier) send(message string) {
	if n.socket == "" || message == n.last {
		return
	}
	n.last = message
	conn, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: n.socket})
	if err == nil {
		_ = conn.SetDeadline(time.Now().Add(notifyTimeout)) // fails only on a closed connection
		_, err = conn.Write([]byte(message))
		err = errors.Join(err, conn.Close())
	}
	if err != nil {
		n.log.Warn("cannot notify systemd", "cause", err)
	}
}
