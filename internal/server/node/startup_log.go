package node

import (
	"context"
	"log/slog"
	"regexp"
	"strings"
	"time"

	"muster/internal/ctxtime"
	"muster/runtime"
)

// This file keeps a healthy start free of warnings. Until the nodes have met and elected their
// leaders, JetStream does not answer, and every part of the node would warn of that.

// startupGrace is how long a starting node may wait for the others without a warning.
const startupGrace = 30 * time.Second

// awaitingCluster matches the message or an attribute of a log record that says only that JetStream
// is not available yet. nats-server checks its own health as soon as it has read its metadata, and warns
// of whatever is still catching up. Other warnings, such as of a damaged file or a wrong secret, never wait.
var awaitingCluster = regexp.MustCompile(`^(bucket|stream|consumer) unusable$|^stream is missing|JetStream does not answer|context deadline exceeded|` +
	`no responders|Waiting for routing|contact with a (meta leader|majority)|still recovering meta layer|is not current( with the meta leader|: [a-z ]+)$`)

// startupHandler lowers the records that match awaitingCluster to the debug level, until a deadline.
// [Node.WarnIfNotReady] then reports what is left of them.
type startupHandler struct {
	slog.Handler
	until time.Time
}

func (h startupHandler) Handle(ctx context.Context, r slog.Record) error {
	if r.Level < slog.LevelWarn || !r.Time.Before(h.until) {
		return h.Handler.Handle(ctx, r)
	}
	isExpected := awaitingCluster.MatchString(r.Message)
	for a := range r.Attrs {
		isExpected = isExpected || awaitingCluster.MatchString(a.Value.String())
	}
	if isExpected {
		if r.Level = slog.LevelDebug; !h.Enabled(ctx, r.Level) {
			return nil
		}
	}
	return h.Handler.Handle(ctx, r)
}

func (h startupHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return startupHandler{h.Handler.WithAttrs(attrs), h.until}
}

func (h startupHandler) WithGroup(name string) slog.Handler {
	return startupHandler{h.Handler.WithGroup(name), h.until}
}

// WarnIfNotReady waits until the time for a healthy start is over, and then logs the checks that
// fail. It returns early if ctx ends.
func (n *Node) WarnIfNotReady(ctx context.Context, checks func(context.Context) []runtime.Check) {
	// A node that has waited for its peers, or restored a backup, has only now started its functions.
	if !ctxtime.Sleep(ctx, max(time.Until(n.graceEnds), startupGrace/2)) {
		return
	}
	var failing []string
	for _, c := range checks(ctx) {
		if !c.OK {
			failing = append(failing, c.Name+": "+c.Detail)
		}
	}
	if len(failing) > 0 && ctx.Err() == nil {
		n.Log.Warn("the node is not ready; see /readyz", "failing", len(failing), "cause", strings.Join(failing[:min(len(failing), 3)], "; "))
	}
}
