package watch

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/screen"
	"muster/runtime"
	"muster/wire"
)

// causesFlag provides the --causes flag of the watch commands. With the flag, a command also
// prints, for each revision of the watched record, the user and request that wrote it.
type causesFlag struct {
	Causes bool `help:"Also print a line for each revision of the record, with its origin: user, request ID, trigger ID and trace. This reads the bucket directly, which requires the role admin if the NATS users come from muster perms."`
}

// startCauses prints a line for each revision of the key in the background, until stop is called.
// The caller must write its own output to the returned streams, so that its writes do not
// interleave with those lines. Without --causes, startCauses does nothing and returns std.
func (c causesFlag) startCauses(ctx context.Context, conn connection.Flags, std cli.Streams, bucket, key string) (out cli.Streams, stop func(), err error) {
	if !c.Causes {
		return std, func() {}, nil
	}
	std.Out = &lockedWriter{w: std.Out}
	nameUsers := conn.Named()
	last := "" // the last line printed, to skip the repeat of a revision after a reconnect
	_, stop, err = watchKey(ctx, conn, bucket, key, func(s runtime.Observation) {
		if s.Blind != nil {
			fmt.Fprintln(std.Err, "muster: causes are currently unavailable:", s.Blind)
		}
		if line := causeLine(key, s); line != "" && line != last {
			last = line
			fmt.Fprintln(std.Out, screen.Safe(nameUsers(line)))
		}
	})
	return std, stop, err
}

// causeLine formats the revision in s, with the CloudEvents headers that record its origin. It
// returns "" if the key is unreadable or has no revision.
func causeLine(key string, s runtime.Observation) string {
	r := s.Revision
	if s.Blind != nil || r.Revision == 0 {
		return ""
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s revision %d at %s", key, r.Revision, r.Time.UTC().Format(time.RFC3339))
	if r.Marker { // a tombstone
		b.WriteString(" removed")
	}
	// causationid identifies the trigger or rollout that caused the write, changes is the number of
	// requests that were combined into the write, and by is the user who made it.
	for _, h := range []struct{ name, header string }{
		{"requestid", wire.HeaderCERequestID}, {"causationid", wire.HeaderCECausationID},
		{"traceparent", wire.HeaderCETraceparent}, {"changes", wire.HeaderCEChanges}, {"by", wire.HeaderCEAuthID},
	} {
		if v := r.Header[h.header]; len(v) > 0 {
			fmt.Fprintf(&b, " %s=%s", h.name, v[0]) // the value stays percent-encoded, so it has no spaces
		}
	}
	return b.String()
}

// lockedWriter makes a writer safe for concurrent use.
type lockedWriter struct {
	mu sync.Mutex
	w  io.Writer
}

func (w *lockedWriter) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.w.Write(b)
}
