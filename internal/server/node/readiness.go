package node

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"muster/internal/ctxtime"
	"muster/runtime"
)

// This file keeps a node's users up to date, and reports whether the node has caught up.

const (
	pollInterval = time.Second
	// staleAfter is how long a node may go without confirming its users. A starting node admits no
	// users for that long, unless it catches up, and a running one then fails its readiness check.
	staleAfter = 10 * time.Second
)

// follow polls the users log until the node stops.
func (n *Node) follow() {
	for started, polls := time.Now(), 1; ; polls++ {
		err := n.log.catchUp(n.running)
		n.followErr.Store(&err)
		if failed, isFile := errors.AsType[*fs.PathError](err); isFile { // the copy of the log
			n.disk.fail(failed.Error())
		}
		pause := pollInterval
		// A single node with a failed disk has no log to wait for.
		if err == nil || time.Since(started) > staleAfter || len(n.All) == 1 && n.disk.hasFailed() {
			n.auth.admitting.Store(true)
		} else {
			pause /= 10
		}
		if polls%60 == 0 {
			n.auth.forgetClosed()
		}
		if !ctxtime.Sleep(n.running, pause) {
			return
		}
	}
}

// Checks returns the node's readiness checks.
func (n *Node) Checks() []runtime.Check {
	return []runtime.Check{n.checkDisk(), n.checkUsers(), n.checkCopies()}
}

func (n *Node) checkUsers() runtime.Check {
	c, cause := runtime.Check{Name: "users"}, errors.New("no reply yet")
	if err := n.followErr.Load(); err != nil && *err != nil {
		cause = *err
	}
	switch at := n.log.caughtUpAt.Load(); {
	case at == nil || !n.auth.admitting.Load():
		c.Detail = "not confirmed since this node started, so a revoked user may connect: " + cause.Error()
	case time.Since(*at) > staleAfter:
		c.Detail = fmt.Sprintf("last confirmed at %s, so a user revoked since then may connect: %v", at.UTC().Format(time.RFC3339), cause)
	default:
		c.OK = true
	}
	return c
}

// checkCopies fails until the node has caught up with every stream after its start. Its functions
// work earlier, through the other nodes, but only then is it safe to stop one of those.
func (n *Node) checkCopies() runtime.Check {
	c := runtime.Check{Name: "local copies", OK: true}
	if n.current.Load() {
		return c
	}
	problems := n.srv.Healthz(&server.HealthzOptions{Details: true}).Errors
	// The consumers of hives come and go, and hold no data.
	if i := slices.IndexFunc(problems, func(e server.HealthzError) bool { return e.Type != server.HealthzErrorConsumer }); i >= 0 {
		c.OK, c.Detail = false, "catching up: "+problems[i].Error
		return c
	}
	n.current.Store(true)
	return c
}
