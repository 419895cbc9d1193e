package rackconfig

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"muster/wire"
)

// maxProblems limits the problems reported for one request, to keep the reply small.
const maxProblems = 50

// problems collects the validation errors of a request in the order in which they are found. An
// entry names a field by its JSON path and does not echo the value, which may be long, malformed or
// secret.
type problems struct {
	list    []wire.Problem
	omitted int // number of problems omitted beyond maxProblems
}

func (l *problems) add(field, format string, args ...any) {
	if len(l.list) == maxProblems {
		l.omitted++
		return
	}
	l.list = append(l.list, wire.Problem{Field: field, Problem: fmt.Sprintf(format, args...)})
}

// addPair adds a problem to each of the conflicting fields a and b. relation is a phrase such as
// "is the same address as", to which the other field's path is appended.
func (l *problems) addPair(a, b, relation string) {
	l.add(a, "%s %s", relation, b)
	l.add(b, "%s %s", relation, a)
}

// all returns the problems, or nil if there are none. If some were omitted, a final entry counts
// them.
func (l *problems) all() []wire.Problem {
	if l.omitted == 0 {
		return l.list
	}
	return append(l.list, wire.Problem{Problem: fmt.Sprintf("%d more not listed; fix these first", l.omitted)})
}

// checkOneOf reports whether value is one of the choices, and adds a problem if it is not.
func (l *problems) checkOneOf(field, value string, choices ...string) bool {
	if slices.Contains(choices, value) {
		return true
	}
	if value == "" {
		l.add(field, "is required: one of %s", strings.Join(choices, ", "))
	} else {
		l.add(field, "must be one of %s", strings.Join(choices, ", "))
	}
	return false
}

// isPrintable reports whether s consists of 1 to limit bytes of printable ASCII.
func isPrintable(s string, limit int) bool {
	return s != "" && len(s) <= limit && !strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r > '~' })
}

// checkRange adds a problem if n is set and outside the inclusive range from low to high.
func checkRange(l *problems, field string, n *int64, low, high int64) {
	if n != nil && (*n < low || *n > high) {
		l.add(field, "must be %d to %d", low, high)
	}
}

// requireList adds a problem if the list is absent. An empty list is valid.
func requireList[T any](l *problems, field string, list []T) {
	if list == nil {
		l.add(field, "is required: a list, [] for none")
	}
}

// duplicates detects repeats among values that must be unique. It maps each value to its first
// occurrence.
type duplicates[K comparable] map[K]*occurrence

type occurrence struct {
	field    string
	reported bool // a problem was already added for this field
}

// check records that key occurs at field. Each repeat gets a problem that names the first
// occurrence, and the first occurrence gets one that names the first repeat. relation is as in
// addPair.
func (d duplicates[K]) check(l *problems, key K, field, relation string) {
	first, seen := d[key]
	if !seen {
		d[key] = &occurrence{field: field}
		return
	}
	if !first.reported {
		first.reported = true
		l.add(first.field, "%s %s", relation, field)
	}
	l.add(field, "%s %s", relation, first.field)
}

// indexPath returns the JSON path of element i of a list.
func indexPath(list string, i int) string { return list + "[" + strconv.Itoa(i) + "]" }
