package node

import (
	"context"
	"fmt"
	"log/slog"
	"regexp"
	"sync"
	"time"
)

// serverLogger forwards the embedded server's warnings and errors to log, and drops the rest. It
// omits repeats: while a node is down, the others report that four times a second.
type serverLogger struct {
	log    *slog.Logger
	logged recentMessages
	fatal  chan string // receives the first fatal message

	writeFailed func(message string)
}

// counter matches the parts of a message that differ between its repeats: the number of an attempt,
// and the port and id of a connection.
var counter = regexp.MustCompile(`attempt \d+|:\d+ - [cr]id:\d+|:\d+->|->\S+`)

// routine matches the warnings and errors that a healthy node causes when it or a peer starts or
// stops. A peer counts as restarting for the first 29 attempts to reach it, which are a second apart.
var routine = regexp.MustCompile(`connect to route \(attempt [12]?\d\)|rid:\d+ - Error flushing|alling behind in health check|no longer falling behind|` +
	`Metalayer blocking snapshot|state is outdated; attempting to recover|` + errStarting.Error())

// writeError matches the format of the message with which nats-server gives up on a store or a
// Raft log. It has no API that reports all of these. The arguments are not matched, because they
// can hold a client's text.
var writeError = regexp.MustCompile(`[Cc]ritical write error`)

func (l *serverLogger) write(level slog.Level, message string) {
	if routine.MatchString(message) {
		l.log.Debug("nats server", "message", message)
		return
	}
	if l.logged.isNew(counter.ReplaceAllString(message, ""), time.Now()) {
		l.log.Log(context.Background(), level, "nats server", "message", message)
	}
}

func (l *serverLogger) Noticef(string, ...any)   {}
func (l *serverLogger) Debugf(string, ...any)    {}
func (l *serverLogger) Tracef(string, ...any)    {}
func (l *serverLogger) Warnf(f string, v ...any) { l.write(slog.LevelWarn, fmt.Sprintf(f, v...)) }

func (l *serverLogger) Errorf(f string, v ...any) {
	message := fmt.Sprintf(f, v...)
	if writeError.MatchString(f) {
		l.writeFailed(message)
	}
	l.write(slog.LevelError, message)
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
