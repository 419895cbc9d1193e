package node

import (
	"context"
	"fmt"
	"log/slog"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// serverLogger forwards the embedded server's warnings and errors to log, and drops the rest. It
// omits repeats: while a node is down, the others report that four times a second.
type serverLogger struct {
	log    *slog.Logger
	logged recentMessages
	fatal  chan string // receives the first fatal message

	onNotice    func(format string, args ...any) // may be nil
	onError     func(message string)
	writeFailed func(message string) // called when an error has disabled a store or a Raft log
	hasFailed   atomic.Bool          // writeFailed has been called
}

// counter matches the parts of a message that differ between its repeats: the number of an attempt,
// and the port and id of a connection.
var counter = regexp.MustCompile(`attempt \d+|:\d+ - [cr]id:\d+|:\d+->|->\S+`)

// routine matches the warnings and errors that a healthy node causes when it or a peer starts, restores or
// stops. A peer counts as restarting for the first 29 attempts to reach it, which are a second apart.
var routine = regexp.MustCompile(`connect to route \(attempt [12]?\d\)|rid:\d+ - Error flushing|alling behind in health check|no longer falling behind|` +
	`resetting first sequence: \d+ on catchup request|Metalayer blocking snapshot|` +
	`state is outdated; attempting to recover|detected stream remapping|` + errStarting.Error())

// writeError matches the format of the message with which nats-server gives up on a store or a
// Raft log. It has no API that reports all of these. The arguments are not matched, because they
// can hold a client's text.
var writeError = regexp.MustCompile(`[Cc]ritical write error`)

// applyError begins the format of the message with which nats-server reports that a stream has failed
// to apply an entry of its Raft log. It logs that in the goroutine that applies the entries, which holds
// no lock of JetStream at that point.
const applyError = "Error applying stream entries"

func (l *serverLogger) write(level slog.Level, message string) {
	if routine.MatchString(message) {
		l.log.Debug("nats server", "message", message)
		return
	}
	if l.logged.isNew(counter.ReplaceAllString(message, ""), time.Now()) {
		l.log.Log(context.Background(), level, "nats server", "message", message)
	}
}

func (l *serverLogger) Noticef(f string, v ...any) {
	if l.onNotice != nil {
		l.onNotice(f, v...)
	}
}

func (l *serverLogger) Debugf(string, ...any)    {}
func (l *serverLogger) Tracef(string, ...any)    {}
func (l *serverLogger) Warnf(f string, v ...any) { l.write(slog.LevelWarn, fmt.Sprintf(f, v...)) }

func (l *serverLogger) Errorf(f string, v ...any) {
	message := fmt.Sprintf(f, v...)
	l.onError(message)
	if writeError.MatchString(f) {
		l.hasFailed.Store(true)
		l.writeFailed(message)
	}
	l.write(slog.LevelError, message)
	// On a full disk, nats-server goes on to the next entry, finds a gap, and deletes the stream's Raft log.
	// The node would forget the entries that it has acknowledged, and could elect a leader that lacks them.
	// No API prevents that, so end the goroutine, as the server does for other write errors. Its deferred
	// calls stop the Raft group, and the next start replays the log.
	if l.hasFailed.Load() && strings.HasPrefix(f, applyError) {
		runtime.Goexit()
	}
}

func (l *serverLogger) Fatalf(f string, v ...any) {
	l.Errorf(f, v...)
	select {
	case l.fatal <- fmt.Sprintf(f, v...):
	default:
	}
}

const (
	repeatWindow = 30 * time.Second
	maxRecent    = 1000
)

// recentMessages remembers what was logged within repeatWindow.
type recentMessages struct {
	mu sync.Mutex
	at map[string]time.Time
}

// isNew reports whether message should be logged now, and if so remembers it.
func (r *recentMessages) isNew(message string, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Sub(r.at[message]) < repeatWindow {
		return false
	}
	if r.at == nil || len(r.at) >= maxRecent {
		r.at = map[string]time.Time{}
	}
	r.at[message] = now
	return true
}
