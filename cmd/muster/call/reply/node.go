package reply

import (
	"bytes"
	stdjson "encoding/json"
	"reflect"
	"slices"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/cmd/muster/call/form"
)

// node is a value in the parse tree of a JSON reply. Unlike a Go map, the tree preserves the order
// of object fields.
type node struct {
	name       string // key in the parent object; "" for an array element or the root
	isMapEntry bool   // name is a user-defined map key, such as a label, and not a field of the API
	raw        jsontext.Value
	children   []node // fields or elements; nil for scalars and for values that were left unparsed
}

// maxDepth limits how many levels of a reply are parsed. No reply type is nested more deeply.
const maxDepth = 12

// parse fills in the children of n from n.raw, down to depth levels, and leaves out the fields
// named in omit. A "config" field and a [stdjson.RawMessage] hold arbitrary user data, and are not parsed.
//
// t is the Go type of the value, and distinguishes maps from structs. If t is nil, as for a field
// that a newer server has added, an object is treated as a struct.
func parse(n node, t reflect.Type, omit []string, depth int) node {
	kind := n.raw.Kind()
	if kind != '{' && kind != '[' || n.isField("config") || t == reflect.TypeFor[stdjson.RawMessage]() || depth == 0 {
		return n
	}
	// A reply shows a malformed agent as it was stored, so names may repeat.
	d := jsontext.NewDecoder(bytes.NewBuffer(n.raw), jsontext.AllowDuplicateNames(true))
	_, err := d.ReadToken()
	for err == nil && d.PeekKind() != '}' && d.PeekKind() != ']' {
		child := node{isMapEntry: t != nil && t.Kind() == reflect.Map}
		if kind == '{' {
			err = json.UnmarshalDecode(d, &child.name)
		}
		if err == nil {
			err = json.UnmarshalDecode(d, &child.raw)
		}
		if err == nil && !child.isField(omit...) {
			n.children = append(n.children, parse(child, form.Within(t, child.name), omit, depth-1))
		}
	}
	return n
}

// isField reports whether n is a struct field with one of the given names. Map entries never match,
// so a user-defined key cannot be mistaken for a field of the API.
func (n node) isField(names ...string) bool { return !n.isMapEntry && slices.Contains(names, n.name) }

// field returns the struct field of n with the given name, or the zero node.
func (n node) field(name string) node {
	for _, child := range n.children {
		if child.isField(name) {
			return child
		}
	}
	return node{}
}

func (n node) has(name string) bool { return n.field(name).raw != nil }

// text returns the contents of a JSON string, "" for null, and the raw JSON of any other value.
func (n node) text() string {
	var s string
	if json.Unmarshal(n.raw, &s) != nil {
		return string(n.raw)
	}
	return s
}

// isZero reports whether n is absent, null, false, 0 or empty.
func (n node) isZero() bool {
	return slices.Contains([]string{"", "null", `""`, "false", "0", "[]", "{}"}, string(n.raw))
}

// isBaseboard reports whether n is a baseboard, which is displayed as the single value
// "part:serial".
func (n node) isBaseboard() bool {
	return len(n.children) == 2 && n.has("part_number") && n.has("serial_number")
}

// isStruct reports whether n is a non-empty object whose fields are displayed individually. It is
// false for maps and baseboards.
func (n node) isStruct() bool {
	return n.raw.Kind() == '{' && len(n.children) > 0 && !n.children[0].isMapEntry && !n.isBaseboard()
}

// isTable reports whether n should be displayed as a table, which holds for a non-empty list or map
// of structs.
func (n node) isTable() bool {
	// "kept" lists the agents that `muster declare prune` did not remove. As a table, the list
	// would appear without its field name, and [View.Rows] would omit it because it is nested. It
	// is therefore displayed on one line after its field name.
	if n.isField("kept") {
		return false
	}
	return len(n.children) > 0 && !n.isStruct() && !slices.ContainsFunc(n.children, func(child node) bool { return !child.isStruct() })
}
