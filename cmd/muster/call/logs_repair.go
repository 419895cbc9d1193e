package call

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"muster/wire"
)

// This file repairs the logs of hives of release acf60c8. Those cut a reply at any byte, and replace each
// half of a cut character by U+FFFD. Newer hives cut only between characters.

const replacement = "\uFFFD"

// logJoiner joins the replies to successive queries for one log.
type logJoiner struct {
	fetch func(wire.LogQuery) (wire.Logs, error)
	held  string // the replacement that ended the last reply, if any
}

// next returns the reply to q with whole characters. If more output may follow, it holds back a final
// replacement until the next reply shows what that was.
func (j *logJoiner) next(q wire.LogQuery, follow bool) (wire.Logs, error) {
	logs, err := j.fetch(q)
	switch {
	case err != nil:
		return logs, err
	case logs.Skipped || q.Failed:
		logs.Text, j.held = strings.TrimPrefix(logs.Text, replacement), ""
	case q.After != "" && strings.HasPrefix(logs.Text, replacement):
		whole, found, err := j.fromCharacterStart(q.After)
		if err != nil {
			return logs, err
		} else if found {
			logs, j.held = whole, ""
		} else if logs.Text == replacement { // the character may still be incomplete
			return wire.Logs{Next: q.After}, nil
		}
	}
	logs.Text, j.held = j.held+logs.Text, ""
	if text, ok := strings.CutSuffix(logs.Text, replacement); ok && follow {
		logs.Text, j.held = text, replacement
	}
	return logs, nil
}

// fromCharacterStart returns the output from the start of the character that position cuts, if any.
func (j *logJoiner) fromCharacterStart(position string) (logs wire.Logs, found bool, err error) {
	const format = "%d.%d" // rotations and offset
	var rotations, offset int64
	if n, _ := fmt.Sscanf(position, format, &rotations, &offset); n != 2 {
		return logs, false, nil
	}
	for back := int64(1); back < utf8.UTFMax && back <= offset && err == nil; back++ {
		logs, err = j.fetch(wire.LogQuery{After: fmt.Sprintf(format, rotations, offset-back)})
		if r, size := utf8.DecodeRuneInString(logs.Text); err == nil && r != utf8.RuneError {
			return logs, int64(size) > back && !logs.Skipped, nil
		}
	}
	return logs, false, err
}
