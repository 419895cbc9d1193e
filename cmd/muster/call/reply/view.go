// Package reply renders the JSON replies of Muster's API as text for a terminal. Start with
// [View.Reply].
//
// Rendering is generic, so a new op needs no code here. Scalar fields become "name value" lines,
// lists of objects become tables, and empty strings and columns are omitted. Fields and rows that
// indicate a problem are listed first. They are recognized by field names, which have the same
// meaning in all replies; see format.go.
package reply

import (
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"muster/cmd/muster/screen"
)

// View holds the settings for rendering the replies of one op.
type View struct {
	Screen screen.Screen
	Now    time.Time                // timestamps are displayed relative to this time
	Named  func(text string) string // replaces NATS public keys in text with user names
	Type   reflect.Type             // Go type of the reply
	Omit   []string                 // names of fields to leave out, at any depth
	Next   string                   // flag that takes the "next" cursor of a paginated reply, such as "--after"
}

// Reply renders a successful reply.
func (v View) Reply(data []byte) string {
	return v.render(parse(node{raw: data}, v.Type, v.Omit, maxDepth))
}

// Error renders an error reply: the message and error code, followed by the details.
func (v View) Error(data []byte) string {
	e := parse(node{raw: data}, nil, nil, maxDepth) // nil, nil: no Go type, and no fields to omit
	text := fmt.Sprintf("%s (%s)\n", screen.Safe(v.formatValue(e.field("message"))), screen.Safe(e.field("error_code").text()))
	details := e.field("details")
	// Drop the detail named "field", because the message already names the invalid request field.
	details.children = slices.DeleteFunc(details.children, func(field node) bool { return field.isField("field") })
	for _, field := range details.children {
		for i := range field.children {
			field.children[i].isMapEntry = field.raw.Kind() == '{' // the keys of an object within details are data, such as agent names, not field names
		}
	}
	if e.field("status").text() == "500" { // users need the request id to search the server's log
		details.children = append(details.children, e.field("request_id"))
	}
	if len(details.children) > 0 {
		text += v.render(details)
	}
	return text
}

// Replies renders several replies one after another, those with problems first. replies[i] is the
// reply for names[i], and kind is the label for those names, such as "hive".
func (v View) Replies(kind string, names []string, replies [][]byte) string {
	var sections []string
	for _, n := range worstFirst(v.parseAll(kind, names, replies)) {
		sections = append(sections, v.render(n))
	}
	return strings.Join(sections, "\n")
}

// Rows is like [View.Replies], but renders a single table with one row per reply. It omits nested
// tables, and the fields that appear only in JSON output.
func (v View) Rows(kind string, names []string, replies [][]byte) string {
	rows := v.parseAll(kind, names, replies)
	for i := range rows {
		rows[i].children = slices.DeleteFunc(rows[i].children, func(field node) bool { return field.isTable() || field.jsonOnly() })
	}
	return v.renderTable(node{children: rows})
}

// parseAll parses replies and inserts a field named kind, with the value names[i], at the start of
// each. An error reply is reduced to its code, its outcome (whether the change was applied) and its
// message.
func (v View) parseAll(kind string, names []string, replies [][]byte) (all []node) {
	for i, data := range replies {
		n := parse(node{raw: data}, v.Type, v.Omit, maxDepth)
		if n.has("error_code") {
			n.children = []node{n.field("error_code"), n.field("details").field("outcome"), n.field("message")}
		}
		// The name "" matches the zero nodes that stand for fields which an error reply lacks.
		n.children = slices.DeleteFunc(n.children, func(field node) bool { return field.isField(kind, "") })
		n.children = slices.Insert(n.children, 0, node{name: kind, raw: []byte(strconv.Quote(names[i]))})
		all = append(all, n)
	}
	return all
}

// render renders a parsed reply: its scalar fields, then its tables, then the flag that fetches the
// next page. A value that is not a struct is printed as raw JSON.
func (v View) render(n node) string {
	if !n.isStruct() {
		return v.wrapLines(string(n.raw))
	}
	summary, blocks := v.renderFields(n, "")
	if len(summary) > 0 {
		blocks = slices.Insert(blocks, 0, v.Screen.Table(nil, summary))
	}
	if next := n.field("next"); v.Next != "" && !next.isZero() {
		blocks = append(blocks, v.wrapLines("Next page: "+flagWithValue(v.Next, next.text())))
	}
	return strings.Join(blocks, "\n")
}

// shellWord matches the values that need no quotes in a shell, and do not look like a flag.
var shellWord = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_.:=@-]*$`)

// flagWithValue returns a flag in a form that is safe to paste into a shell. The value may be a key.
func flagWithValue(flag, value string) string {
	if shellWord.MatchString(value) {
		return flag + " " + value
	}
	return flag + "='" + strings.ReplaceAll(value, "'", `'\''`) + "'"
}

// renderFields renders the fields of struct n. summary has a name and a value for each one-line
// field, and blocks has the multi-line parts, such as tables. Nested structs are flattened, with
// their name added to prefix. The first field identifies the object and stays first; of the others,
// those that indicate a problem come first.
func (v View) renderFields(n node, prefix string) (summary [][]screen.Cell, blocks []string) {
	for _, field := range slices.Concat(n.children[:1], worstFirst(n.children[1:])) {
		title := screen.Cell{Text: prefix + field.title(), Tone: screen.Faint}
		switch {
		case field.isField("next") && v.Next != "", field.jsonOnly(): // skipped here; render prints the cursor last
		case field.isField("reported_at") && field.isZero():
			summary = append(summary, []screen.Cell{title, {Text: "never", Tone: screen.Bad}})
		// Omit these timestamps in favour of age_ms, which does not depend on synchronized clocks.
		case field.isField("reported_at", "observed_at") && n.has("age_ms"):
		case field.isField("preview") && field.has("changes"): // the changes that a rollout's dry run would make
			blocks = append(blocks, v.preview(field))
		case field.isTable():
			blocks = append(blocks, v.renderTable(field))
		case field.isStruct():
			f, b := v.renderFields(field, title.Text+" ")
			summary, blocks = append(summary, f...), append(blocks, b...)
		case field.isField("config") && field.raw.Indent(jsontext.WithIndent("  ")) == nil:
			blocks = append(blocks, v.wrapLines(strings.Split(string(field.raw), "\n")...))
		case string(field.raw) == "[]" || string(field.raw) == "{}":
			summary = append(summary, []screen.Cell{title, {Text: "none"}})
		case v.formatValue(field) != "":
			summary = append(summary, []screen.Cell{title, v.cell(field)})
		}
	}
	return summary, blocks
}

// renderTable renders a list or map of structs with one row for each. A map's keys form the first
// column.
func (v View) renderTable(n node) string {
	var columns, head []string
	isMap := len(n.children) > 0 && n.children[0].isMapEntry
	if isMap {
		head = append(head, strings.TrimSuffix(n.title(), "s"))
	}
	for _, field := range v.columns(n.children) {
		columns, head = append(columns, field.name), append(head, field.title())
	}
	items := n.children
	if !slices.Contains(columns, "time") { // entries with a time are a history and keep their order
		items = worstFirst(items)
	}
	rows := make([][]screen.Cell, len(items))
	for i, r := range items {
		if isMap {
			rows[i] = append(rows[i], screen.Cell{Text: r.name})
		}
		for _, name := range columns {
			rows[i] = append(rows[i], v.cell(r.field(name)))
		}
	}
	return v.Screen.Table(head, rows)
}

// columns returns one node for each table column, that is, for each field that is non-empty in at
// least one item. Fields that tend to hold long text come last.
func (v View) columns(items []node) []node {
	var first, last []node
	hasValue, seen := map[string]bool{}, map[string]bool{}
	for _, r := range items {
		for _, field := range r.children {
			hasValue[field.name] = hasValue[field.name] || v.formatValue(field) != ""
			switch {
			case seen[field.name]:
			case field.isField("error_code", "error", "last_exit", "warning", "message", "config"):
				last = append(last, field)
			default:
				first = append(first, field)
			}
			seen[field.name] = true
		}
	}
	return slices.DeleteFunc(append(first, last...), func(field node) bool { return !hasValue[field.name] })
}

// wrapLines wraps each line to the screen's width and ends it with a newline.
func (v View) wrapLines(lines ...string) string {
	var all []string
	for _, line := range lines {
		all = append(all, screen.Wrap(line, v.Screen.Width)...)
	}
	return strings.Join(all, "\n") + "\n"
}
