// Package reply shows people what any function has answered. Start with [View.Reply].
//
// It knows no op. Single members are lines, lists of objects are tables, and what is empty is left out. What is wrong comes first; that is told
// by the names of members, which mean the same in all replies (words.go).
package reply

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"muster/cmd/muster/screen"
)

// View is how the replies of an op are shown.
type View struct {
	Screen screen.Screen
	Now    time.Time
	Named  func(text string) string // puts users' names for their keys
	Type   reflect.Type             // of the reply
	Omit   []string                 // members, at any depth
	Next   string                   // the flag that takes a page's "next"
}

// Reply is one reply.
func (v View) Reply(answer []byte) string {
	return v.page(parse(node{raw: answer}, v.Type, v.Omit, deepest))
}

// Error is an error that was answered: its message, and below it the details.
func (v View) Error(answer []byte) string {
	e := parse(node{raw: answer}, nil, nil, deepest)
	text := fmt.Sprintf("%s (%s)\n", screen.Safe(v.words(e.member("message"))), screen.Safe(e.member("error_code").text()))
	details := e.member("details")
	details.inner = slices.DeleteFunc(details.inner, func(m node) bool { return m.is("field") }) // the message has it
	for _, m := range details.inner {
		for i := range m.inner {
			m.inner[i].chosen = m.raw.Kind() == '{' // objects in details are maps
		}
	}
	if e.member("status").text() == "500" { // the log has more under it
		details.inner = append(details.inner, e.member("request_id"))
	}
	if len(details.inner) > 0 {
		text += v.page(details)
	}
	return text
}

// Replies are the answers for many names of a kind, one after the other.
func (v View) Replies(kind string, names []string, answers [][]byte) string {
	var pages []string
	for _, n := range worstFirst(v.many(kind, names, answers)) {
		pages = append(pages, v.page(n))
	}
	return strings.Join(pages, "\n")
}

// Rows are the same in one table, without the tables that each of them holds.
func (v View) Rows(kind string, names []string, answers [][]byte) string {
	rows := v.many(kind, names, answers)
	for i := range rows {
		rows[i].inner = slices.DeleteFunc(rows[i].inner, func(m node) bool { return m.table() || m.jsonOnly() })
	}
	return v.table(node{inner: rows})
}

// many reads answers, each with its name as the first member.
func (v View) many(kind string, names []string, answers [][]byte) (all []node) {
	for i, answer := range answers {
		n := parse(node{raw: answer}, v.Type, v.Omit, deepest)
		if n.has("error_code") {
			n.inner = []node{n.member("error_code"), n.member("details").member("outcome"), n.member("message")}
		}
		n.inner = slices.DeleteFunc(n.inner, func(m node) bool { return m.is(kind, "") })
		n.inner = slices.Insert(n.inner, 0, node{name: kind, raw: []byte(strconv.Quote(names[i]))})
		all = append(all, n)
	}
	return all
}

func (v View) page(n node) string {
	if !n.record() {
		return v.lines(string(n.raw))
	}
	facts, blocks := v.parts(n, "")
	if len(facts) > 0 {
		blocks = slices.Insert(blocks, 0, v.Screen.Table(nil, facts))
	}
	if next := n.member("next"); v.Next != "" && !next.nothing() {
		blocks = append(blocks, v.lines("There is more: "+v.Next+" "+next.text()))
	}
	return strings.Join(blocks, "\n")
}

// parts are the lines and the tables of a record. Its first member says what it is about, and stays the first.
func (v View) parts(n node, prefix string) (facts [][]screen.Cell, blocks []string) {
	for _, m := range slices.Concat(n.inner[:1], worstFirst(n.inner[1:])) {
		title := screen.Cell{Text: prefix + m.title(), Tone: screen.Faint}
		switch {
		case m.is("next") && v.Next != "", m.jsonOnly():
		case m.is("reported_at") && m.nothing():
			facts = append(facts, []screen.Cell{title, {Text: "never", Tone: screen.Bad}})
		case m.is("reported_at", "observed_at") && n.has("age_ms"): // that needs no two clocks to agree
		case m.is("preview") && m.has("changes"):
			blocks = append(blocks, v.preview(m))
		case m.table():
			blocks = append(blocks, v.table(m))
		case m.record():
			f, b := v.parts(m, title.Text+" ")
			facts, blocks = append(facts, f...), append(blocks, b...)
		case m.is("config") && m.raw.Indent(jsontext.WithIndent("  ")) == nil:
			blocks = append(blocks, v.lines(strings.Split(string(m.raw), "\n")...))
		case string(m.raw) == "[]" || string(m.raw) == "{}":
			facts = append(facts, []screen.Cell{title, {Text: "none"}})
		case v.words(m) != "":
			facts = append(facts, []screen.Cell{title, v.cell(m)})
		}
	}
	return facts, blocks
}

// table has a row for each record, and a column for each member that any of them has something in.
func (v View) table(n node) string {
	var columns, head []string
	keyed := len(n.inner) > 0 && n.inner[0].chosen
	if keyed {
		head = append(head, strings.TrimSuffix(n.title(), "s"))
	}
	for _, m := range v.columns(n.inner) {
		columns, head = append(columns, m.name), append(head, m.title())
	}
	records := n.inner
	if !slices.Contains(columns, "time") { // a history keeps its order
		records = worstFirst(records)
	}
	rows := make([][]screen.Cell, len(records))
	for i, r := range records {
		if keyed {
			rows[i] = append(rows[i], screen.Cell{Text: r.name})
		}
		for _, name := range columns {
			rows[i] = append(rows[i], v.cell(r.member(name)))
		}
	}
	return v.Screen.Table(head, rows)
}

// columns has one of each member that is shown, those with sentences last.
func (v View) columns(records []node) []node {
	var short, long []node
	filled, seen := map[string]bool{}, map[string]bool{}
	for _, r := range records {
		for _, m := range r.inner {
			filled[m.name] = filled[m.name] || v.words(m) != ""
			switch {
			case seen[m.name]:
			case m.is("error_code", "error", "warning", "message", "config"):
				long = append(long, m)
			default:
				short = append(short, m)
			}
			seen[m.name] = true
		}
	}
	return slices.DeleteFunc(append(short, long...), func(m node) bool { return !filled[m.name] })
}

func (v View) lines(lines ...string) string {
	var all []string
	for _, line := range lines {
		all = append(all, screen.Wrap(line, v.Screen.Width)...)
	}
	return strings.Join(all, "\n") + "\n"
}
