package reply

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"

	"muster/cmd/muster/screen"
	"muster/wire"
)

// longest is how much of a config a cell shows, in columns.
const longest = 120

// tone tells how well a value is, by the words that the replies of all functions share. What holds others is as bad as the worst of them.
func (n node) tone() screen.Tone {
	switch {
	case n.is("in_sync") && n.raw.Kind() == 'f':
		return screen.Bad
	case n.is("complete") && n.raw.Kind() == 'f':
		return screen.Warn
	case n.nothing():
		return screen.Plain
	case n.is("error", "error_code", "last_error", "fatal_errors", "problem", "problems", "why", "stale", "off", "silent", "failed",
		"running_undeclared"), n.is("notice") && n.text() == wire.NoticeRunningUndeclared:
		return screen.Bad
	case n.is("reason", "missing", "transient_errors", "unreachable", "undeclared", "expunged", "from_store", "left", "left_alone",
		"warning", "warnings", "unconfirmed"):
		return screen.Warn
	case n.is("in_sync"):
		return screen.Good
	case n.is("state", "status", "outcome"):
		for word := range strings.SplitSeq(n.text(), "_") {
			if tone, ok := states[word]; ok {
				return tone
			}
		}
	}
	tone := screen.Plain
	for _, m := range n.inner {
		tone = max(tone, m.trouble())
	}
	return tone
}

// states are the words in a state that say how well it is.
var states = map[string]screen.Tone{
	"failed": screen.Bad, "invalid": screen.Bad, "halted": screen.Bad, "stale": screen.Bad, "unresolved": screen.Bad,
	"awaiting": screen.Warn, "progress": screen.Warn, "returning": screen.Warn, "returned": screen.Warn,
	"fresh": screen.Good, "completed": screen.Good, "initialized": screen.Good, "done": screen.Good,
}

// trouble is its tone where something is wrong, else plain.
func (n node) trouble() screen.Tone {
	if tone := n.tone(); tone >= screen.Warn {
		return tone
	}
	return screen.Plain
}

// jsonOnly reports whether tables leave the field out. A hive's features are for programs; people
// are told "upgrade this hive" when one is missing.
func (n node) jsonOnly() bool { return n.is("features") }

// worstFirst orders by trouble, and otherwise leaves the order.
func worstFirst(nodes []node) []node {
	by := map[screen.Tone][]node{}
	for _, n := range nodes {
		tone := n.trouble()
		by[tone] = append(by[tone], n)
	}
	return slices.Concat(by[screen.Bad], by[screen.Warn], by[screen.Plain])
}

// title is a member's name for people.
func (n node) title() string {
	if n.chosen {
		return n.name
	}
	return cmp.Or(displayNames[n.name], strings.ReplaceAll(strings.TrimSuffix(strings.TrimSuffix(n.name, "_at"), "_ms"), "_", " "))
}

// displayNames holds the words that tables show in place of unclear wire names.
var displayNames = map[string]string{wire.HiveOff: "out of sync", "back": "rolled back"}

func (v View) cell(n node) screen.Cell { return screen.Cell{Text: v.words(n), Tone: n.tone()} }

// words is a value on one line.
func (v View) words(n node) string {
	switch n.raw.Kind() {
	case 't':
		return "yes"
	case 'f':
		return "no"
	case '{', '[':
		return v.several(n)
	}
	text := n.text()
	if n.chosen {
		return text
	}
	if n.is("why", "state", "status") && text == wire.HiveOff {
		return displayNames[text]
	}
	if n.is("by", "message") {
		return v.Named(text)
	}
	if ms, err := strconv.ParseInt(text, 10, 44); err == nil && strings.HasSuffix(n.name, "_ms") { // more bits are no Duration
		return screen.Age(time.Duration(ms) * time.Millisecond)
	}
	if at, err := time.Parse(time.RFC3339, text); err == nil && !n.is("error", "last_error", "cause") {
		if at.IsZero() {
			return ""
		}
		return screen.Ago(v.Now.Sub(at))
	}
	return text
}

// several is an object or a list on one line.
func (v View) several(n node) string {
	var change wire.AgentChange
	switch {
	case n.nothing():
		return ""
	case n.inner == nil:
		return screen.Cut(string(n.raw), longest)
	case n.baseboard():
		return n.member("part_number").text() + ":" + n.member("serial_number").text()
	case n.has("agent") && n.has("reason"):
		return n.member("agent").text() + " (" + strings.TrimSpace(n.member("reason").text()+" "+n.member("rollout").text()) + ")"
	case n.has("from") && n.has("to") && json.Unmarshal(n.raw, &change) == nil:
		return cmp.Or(strings.Join(Change(change, longest/2), ", "), "same value")
	}
	var parts []string
	between := ", "
	for _, m := range n.inner {
		switch words := v.words(m); {
		case words == "" && !m.chosen:
		case m.is("", "type", "state", "net"):
			parts = append(parts, words)
		case m.chosen && m.inner == nil:
			parts = append(parts, m.name+"="+words)
		default:
			parts = append(parts, m.title()+": "+words)
		}
		if m.record() {
			between = "; "
		}
	}
	return strings.Join(parts, between)
}
