package reply

import (
	"bytes"
	"reflect"
	"slices"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/cmd/muster/call/form"
)

// node is a JSON value, its members in the order in which they came.
type node struct {
	name   string // in the object that holds it
	chosen bool   // its name is a user's, as an agent's or a label's, and means nothing here
	raw    jsontext.Value
	inner  []node
}

// deepest is how far a reply is taken apart. No type of ours goes further.
const deepest = 12

// parse takes a value apart. Its type tells maps from structs; where that is nil or lacks a member, as of a newer function, it is a struct.
func parse(n node, t reflect.Type, omit []string, depth int) node {
	kind := n.raw.Kind()
	if kind != '{' && kind != '[' || n.is("config") || depth == 0 {
		return n
	}
	d := jsontext.NewDecoder(bytes.NewBuffer(n.raw))
	_, err := d.ReadToken()
	for err == nil && d.PeekKind() != '}' && d.PeekKind() != ']' {
		m := node{chosen: t != nil && t.Kind() == reflect.Map}
		if kind == '{' {
			err = json.UnmarshalDecode(d, &m.name)
		}
		if err == nil {
			err = json.UnmarshalDecode(d, &m.raw)
		}
		if err == nil && !m.is(omit...) {
			n.inner = append(n.inner, parse(m, form.Within(t, m.name), omit, depth-1))
		}
	}
	return n
}

// is tells whether it is a member of one of these names.
func (n node) is(names ...string) bool { return !n.chosen && slices.Contains(names, n.name) }

// member is one of its members, or the zero node.
func (n node) member(name string) node {
	for _, m := range n.inner {
		if m.is(name) {
			return m
		}
	}
	return node{}
}

func (n node) has(name string) bool { return n.member(name).raw != nil }

// text is a string's content, and any other value's JSON; "" of null.
func (n node) text() string {
	var s string
	if json.Unmarshal(n.raw, &s) != nil {
		return string(n.raw)
	}
	return s
}

// nothing tells whether it is absent, false, 0 or empty.
func (n node) nothing() bool {
	return slices.Contains([]string{"", "null", `""`, "false", "0", "[]", "{}"}, string(n.raw))
}

func (n node) baseboard() bool {
	return len(n.inner) == 2 && n.has("part_number") && n.has("serial_number")
}

// record tells whether it is an object whose members are told one by one.
func (n node) record() bool {
	return n.raw.Kind() == '{' && len(n.inner) > 0 && !n.inner[0].chosen && !n.baseboard()
}

// table tells whether it is a list or a map of records.
func (n node) table() bool {
	if n.is("kept") { // a table would have no title, and rows of many hives would leave it out
		return false
	}
	return len(n.inner) > 0 && !n.record() && !slices.ContainsFunc(n.inner, func(m node) bool { return !m.record() })
}
