package hosting

import (
	"bytes"
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"muster/wire"
)

// This file keeps the end of what a function has printed. That may quote its records, so it stays in memory,
// and out of the node's own log.

// Limits of one function's log. The logs of three nodes fit in one NATS message.
const (
	maxLogLines = 500
	maxLogBytes = 64 << 10
	maxLogLine  = 2000
)

type guestLog struct {
	mu      sync.Mutex
	lines   []wire.FunctionLogLine // their times differ, so that a time is a position
	bytes   int
	dropped time.Time // of the latest line that was discarded
}

// cut returns up to limit bytes of valid text.
func cut(text string, limit int) string {
	if len(text) > limit {
		text = text[:limit] + "…"
	}
	return strings.ToValidUTF8(text, "")
}

func (l *guestLog) add(version int, text string) {
	text = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) && r != '\t' {
			return '?'
		}
		return r
	}, cut(strings.TrimSuffix(text, "\r"), maxLogLine))
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now().UTC()
	if n := len(l.lines); n > 0 && !now.After(l.lines[n-1].Time) {
		now = l.lines[n-1].Time.Add(1)
	}
	l.lines, l.bytes = append(l.lines, wire.FunctionLogLine{Time: now, Version: version, Text: text}), l.bytes+len(text)
	for len(l.lines) > maxLogLines || l.bytes > maxLogBytes {
		l.dropped, l.bytes, l.lines = l.lines[0].Time, l.bytes-len(l.lines[0].Text), l.lines[1:]
	}
}

// after returns the lines that follow a time in Unix nanoseconds, or all for 0.
func (l *guestLog) after(position int64, node string) (lines []wire.FunctionLogLine) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := slices.IndexFunc(l.lines, func(line wire.FunctionLogLine) bool { return line.Time.UnixNano() > position }); i >= 0 {
		lines = slices.Clone(l.lines[i:])
	}
	if l.dropped.After(time.Unix(0, position)) && lines != nil {
		lines = slices.Insert(lines, 0, wire.FunctionLogLine{Time: l.dropped, Version: lines[0].Version, Text: "muster: earlier lines were discarded"})
	}
	for i := range lines {
		lines[i].Node = node
	}
	return lines
}

// lineWriter splits the standard error of one process into lines.
type lineWriter struct {
	log     *guestLog
	version int
	partial []byte
}

func (w *lineWriter) Write(data []byte) (int, error) {
	for line := range bytes.Lines(data) {
		text, isWhole := bytes.CutSuffix(line, []byte("\n"))
		if w.partial = append(w.partial, text[:min(len(text), maxLogLine+1-len(w.partial))]...); isWhole {
			w.log.add(w.version, string(w.partial))
			w.partial = w.partial[:0]
		}
	}
	return len(data), nil
}

// warnings passes a replica's log to the node's. It drops what the replica says about its own start and stop,
// which is routine here, and the text of the errors that the guest has chosen.
type warnings struct{ slog.Handler }

func (w warnings) Enabled(ctx context.Context, level slog.Level) bool {
	return (level >= slog.LevelWarn || w.Handler.Enabled(ctx, slog.LevelDebug)) && w.Handler.Enabled(ctx, level)
}

func (w warnings) Handle(ctx context.Context, r slog.Record) error {
	kept := slog.NewRecord(r.Time, r.Level, r.Message, r.PC)
	r.Attrs(func(a slog.Attr) bool {
		if e, isWire := a.Value.Any().(*wire.Error); isWire && (e.Status() < 500 || e.Status() != e.Code.Status()) {
			a.Value = slog.StringValue(string(e.Code))
		}
		if a.Key != "message" { // of a dead letter, which has it too
			kept.AddAttrs(a)
		}
		return true
	})
	return w.Handler.Handle(ctx, kept)
}

func (w warnings) WithAttrs(attrs []slog.Attr) slog.Handler {
	return warnings{w.Handler.WithAttrs(attrs)}
}
func (w warnings) WithGroup(name string) slog.Handler { return warnings{w.Handler.WithGroup(name)} }
