package runner

import (
	"bytes"
	"fmt"
	"strings"
	"unicode/utf8"

	"muster/edge/hive/internal/lines"
	"muster/wire"
)

// This file reads an agent's log for operators. The agent writes to the file directly and takes no
// lock, so a slow reader cannot slow it.

// failedRun is the end of the output of a run that exited unexpectedly or failed its health check. It
// is kept in memory, because after a rollback the log ends with the output of another version.
type failedRun struct {
	text       []byte
	configHash string // see [wire.LogQuery.ConfigHash]
	exited     bool
}

// recordFailure saves the output of a run that has just ended, if it failed. A run that was stopped
// before it could exit does not replace an earlier exit of the same config, which shows the cause.
func (a *agent) recordFailure(ended *run) {
	exited, earlier := ended.exited.Load(), a.failed.Load()
	sameConfigExited := earlier != nil && earlier.exited && earlier.configHash == ended.configHash
	if exited || ended.failing.Load() && !sameConfigExited {
		a.failed.Store(&failedRun{a.output.runTail(ended.startedAt), ended.configHash, exited})
	}
}

// failedOutput returns the output of the last failed run with the given config, or with any config if
// configHash is "". If none has ended, that is the current run, provided that its check is failing.
func (a *agent) failedOutput(configHash string) []byte {
	if failed := a.failed.Load(); failed != nil && (configHash == "" || configHash == failed.configHash) {
		return failed.text
	}
	if current := a.current.Load(); current != nil && current.failing.Load() && (configHash == "" || configHash == current.configHash) {
		return a.output.runTail(current.startedAt)
	}
	return nil
}

// Logs returns part of an agent's output.
func (r *Runner) Logs(name string, q wire.LogQuery) (logs wire.Logs, err error) {
	if err := wire.CheckName("agent", name); err != nil {
		return logs, err
	}
	a, count := r.find(name), wire.LogLinesDefault
	if q.Tail != nil {
		count = *q.Tail
	}
	r.secretsMu.RLock()
	defer r.secretsMu.RUnlock()
	var text []byte
	switch {
	case q.Failed:
		text = lines.Last(trimCutStart(a.failedOutput(q.ConfigHash)), count)
	case q.After != "":
		text, logs.Next, logs.Skipped = a.output.since(q.After)
	default:
		all, next, truncated := a.output.end()
		text = lines.Last(all, count)
		logs.Next, logs.Skipped = next, truncated && len(text) == len(all)
	}
	logs.Text = strings.ToValidUTF8(string(r.Assets(name).Redact(text)), "\uFFFD")
	return logs, nil
}

// A position in a log is the number of its rotations, and an offset.
const positionFormat = "%d.%d"

// end returns up to wire.LogBytesMax from the end of the log and its rotated part, and the position
// after it. truncated is true if there is more before it.
func (o *output) end() (text []byte, next string, truncated bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.forward()
	text, size := tail(o.file, 0, wire.LogBytesMax+1)
	before, _ := tail(o.file+rotatedSuffix, 0, int64(wire.LogBytesMax+1-len(text)))
	text, truncated = limitText(append(before, text...))
	text, next = o.holdBack(trimCutStart(text), size)
	return text, next, truncated
}

// since is like end, for the output after a position. skipped is true if some of it is missing.
func (o *output) since(position string) (text []byte, next string, skipped bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.forward()
	var rotations, offset int64
	_, err := fmt.Sscanf(position, positionFormat, &rotations, &offset)
	var before []byte
	switch valid := err == nil && offset >= 0; {
	case valid && rotations == o.rotations:
	case valid && rotations == o.rotations-1 && offset <= o.rotatedAt:
		before, _ = tail(o.file+rotatedSuffix, 0, min(o.rotatedAt-offset, wire.LogBytesMax+1))
		offset = 0
	case valid && o.rotations == 0: // the hive has restarted, and its count with it
	default:
		offset, skipped = 0, true
	}
	text, size := tail(o.file, offset, wire.LogBytesMax+1)
	text, truncated := limitText(append(before, text...))
	if skipped = skipped || truncated; skipped {
		text = trimCutStart(text)
	}
	text, next = o.holdBack(text, size)
	return text, next, skipped
}

// holdBack removes an incomplete character from the end of text, which ends at offset end of the log. It
// returns the position after the rest, so that the next read gets the whole character.
func (o *output) holdBack(text []byte, end int64) (_ []byte, next string) {
	rotations := o.rotations
	for n := 1; n < utf8.UTFMax && n <= len(text); n++ {
		if start := len(text) - n; !utf8.FullRune(text[start:]) {
			text, end = text[:start], end-int64(n)
			break
		}
	}
	if end < 0 && rotations > 0 { // the character began before the rotation
		rotations, end = rotations-1, end+o.rotatedAt
	}
	return text, fmt.Sprintf(positionFormat, rotations, max(end, 0))
}

// trimCutStart removes the rest of a character that began before text.
func trimCutStart(text []byte) []byte {
	for n := 1; n < utf8.UTFMax && len(text) > 0 && !utf8.RuneStart(text[0]); n++ {
		text = text[1:]
	}
	return text
}

// limitText keeps the whole lines in the last wire.LogBytesMax of text, or the end of a longer line.
func limitText(text []byte) (_ []byte, truncated bool) {
	if len(text) <= wire.LogBytesMax {
		return text, false
	}
	text = text[len(text)-wire.LogBytesMax:]
	return text[bytes.IndexByte(text[:len(text)-1], '\n')+1:], true
}
