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

// This file formats and colours single values of a JSON reply, for the CLI's tables. The rules are
// based on field names, which have the same meaning in all of Muster's replies.

// maxRawWidth is the number of columns at which unparsed JSON, such as a config, is truncated in a
// table cell.
const maxRawWidth = 120

// tone returns the colour for n. Tones are ordered by severity: Plain, Good, Warn, Bad. If no rule
// matches n itself, n is Bad or Warn if any child is, and otherwise Plain.
func (n node) tone() screen.Tone {
	switch {
	case n.isField("in_sync") && n.raw.Kind() == 'f': // 'f' is false
		return screen.Bad
	case n.isField("complete") && n.raw.Kind() == 'f':
		return screen.Warn
	case n.isZero():
		return screen.Plain
	// Failures. "off" counts the hives that are out of sync, and "running_undeclared" those that
	// run agents missing from their declaration. "why" names the problem of a listed hive.
	case n.isField("error", "error_code", "last_error", "fatal_errors", "problem", "problems", "why", "stale", "off", "silent", "failed",
		"running_undeclared", "crashing", "data_at_risk", "needs_attention"):
		return screen.Bad
	// "notice" is the kind of a hive's notice, or the text of an agent's.
	case n.isField("notice") && n.text() != wire.NoticeWarning && n.text() != wire.NoticeUndeclared:
		return screen.Bad
	case n.isField("crashes"):
		if crashes, _ := strconv.Atoi(n.text()); crashes >= wire.CrashLimit {
			return screen.Bad
		}
		return screen.Warn
	// Warnings. "from_store" marks a hive that runs from its cached declaration, and "expunged"
	// lists the sleds removed from a rack. "left_alone" counts the hives that a rollout skipped,
	// and "left" lists the agents that `muster declare undo` did not revert.
	case n.isField("reason", "missing", "transient_errors", "unreachable", "undeclared", "expunged", "from_store", "left", "left_alone",
		"warning", "warnings", "unconfirmed"):
		return screen.Warn
	case n.isField("in_sync"):
		return screen.Good
	case n.isField("state", "status", "outcome"):
		for word := range strings.SplitSeq(n.text(), "_") {
			if tone, ok := stateTones[word]; ok {
				return tone
			}
		}
	}
	tone := screen.Plain
	for _, m := range n.children {
		tone = max(tone, m.severity())
	}
	return tone
}

// stateTones gives the tone of a state by a word in its name. For example, "in_progress" matches
// "progress".
var stateTones = map[string]screen.Tone{
	"failed": screen.Bad, "invalid": screen.Bad, "halted": screen.Bad, "stale": screen.Bad, "unresolved": screen.Bad, "missed": screen.Bad,
	// "returning" and "returned" mean rolling back and rolled back.
	"awaiting": screen.Warn, "progress": screen.Warn, "returning": screen.Warn, "returned": screen.Warn,
	"fresh": screen.Good, "completed": screen.Good, "initialized": screen.Good, "done": screen.Good,
}

// severity returns the tone of n if that is Warn or Bad, and otherwise Plain.
func (n node) severity() screen.Tone {
	if tone := n.tone(); tone >= screen.Warn {
		return tone
	}
	return screen.Plain
}

// jsonOnly reports whether the field appears only in JSON output. "features" lists the config
// features that a hive supports. Users do not need the list, because they get an "upgrade this
// hive" error when a feature is missing.
func (n node) jsonOnly() bool { return n.isField("features") }

// worstFirst returns nodes stably sorted by decreasing severity.
func worstFirst(nodes []node) []node {
	bySeverity := map[screen.Tone][]node{}
	for _, n := range nodes {
		tone := n.severity()
		bySeverity[tone] = append(bySeverity[tone], n)
	}
	return slices.Concat(bySeverity[screen.Bad], bySeverity[screen.Warn], bySeverity[screen.Plain])
}

// title returns the label of a field: its entry in displayNames, or else its name with spaces for
// underscores and without an "_at" or "_ms" suffix. Map keys are returned unchanged.
func (n node) title() string {
	if n.isMapEntry {
		return n.name
	}
	return cmp.Or(displayNames[n.name], strings.ReplaceAll(strings.TrimSuffix(strings.TrimSuffix(n.name, "_at"), "_ms"), "_", " "))
}

// displayNames maps unclear field names and enum values of the API to the words that tables show.
var displayNames = map[string]string{wire.HiveOff: "out of sync", "back": "rolled back"}

func (v View) cell(n node) screen.Cell { return screen.Cell{Text: v.formatValue(n), Tone: n.tone()} }

// formatValue formats n on one line. Booleans become yes or no, "_ms" fields become readable
// durations, and timestamps become relative to v.Now. NATS public keys in an author ("by") or a
// message become user names.
func (v View) formatValue(n node) string {
	switch n.raw.Kind() {
	case 't':
		return "yes"
	case 'f':
		return "no"
	case '{', '[':
		return v.formatComposite(n)
	}
	text := n.text()
	if n.isMapEntry || n.isField("key") { // a key may look like a time
		return text
	}
	if n.isField("why", "state", "status") && text == wire.HiveOff {
		return displayNames[text]
	}
	if n.isField("by", "message") {
		return v.Named(text)
	}
	// The limit of 44 bits keeps the conversion to a Duration from overflowing.
	if ms, err := strconv.ParseInt(text, 10, 44); err == nil && strings.HasSuffix(n.name, "_ms") {
		return screen.Age(time.Duration(ms) * time.Millisecond)
	}
	if at, err := time.Parse(time.RFC3339, text); err == nil && !n.isField("error", "last_error", "cause") {
		if at.IsZero() {
			return ""
		}
		return screen.Ago(v.Now.Sub(at))
	}
	return text
}

// formatComposite formats an object or a list on one line.
func (v View) formatComposite(n node) string {
	var change wire.AgentChange
	switch {
	case n.isZero():
		return ""
	case n.children == nil: // left unparsed, such as a config
		return screen.Cut(string(n.raw), maxRawWidth)
	case n.isBaseboard():
		return n.field("part_number").text() + ":" + n.field("serial_number").text()
	case n.has("agent") && n.has("reason"): // an agent that a prune request did not delete, and the reason
		return n.field("agent").text() + " (" + strings.TrimSpace(n.field("reason").text()+" "+n.field("rollout").text()) + ")"
	case n.has("from") && n.has("to") && json.Unmarshal(n.raw, &change) == nil:
		return cmp.Or(strings.Join(Change(change, maxRawWidth/2), ", "), "same value") // "old → new" for each difference
	}
	var parts []string
	separator := ", "
	for _, child := range n.children {
		switch value := v.formatValue(child); {
		case value == "" && !child.isMapEntry:
		case child.isField("", "type", "state", "net"): // list elements and self-explanatory fields need no label
			parts = append(parts, value)
		case child.isMapEntry && child.children == nil:
			parts = append(parts, child.name+"="+value)
		default:
			parts = append(parts, child.title()+": "+value)
		}
		if child.isStruct() {
			separator = "; "
		}
	}
	return strings.Join(parts, separator)
}
