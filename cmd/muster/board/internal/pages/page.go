// Package pages builds the board's pages for hives, apps, rollouts, racks, services and functions: a
// list of each kind, and a page for each object. Start with [ParseRoute], which validates a URL, and
// [Cache], which loads the route's [Page] and shares it among viewers.
//
// A Page holds plain text, much of it written by users. Package board escapes and renders it.
package pages

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"muster/cmd/muster/glance"
	"muster/runtime/spec"
	"muster/wire"
)

// Limits of a page. They also bound the memory of a [Cache].
const (
	listRows   = 50  // rows on one page of a list
	maxRows    = 200 // rows of a table that has no further pages
	maxTextLen = 600 // bytes of a span's text
)

// Page is the content of one URL. It is immutable once the cache has returned it.
type Page struct {
	State    string     // displayed next to the title, such as "in sync"
	Grade    spec.Grade // of State; "" if it is neither good nor bad
	Message  string     // explains State
	NotFound bool       // the function confirmed that the object does not exist
	Sections []Section

	At time.Time // when the last attempt to load the page ended
	// Failure is set if that attempt failed. The other fields then hold the last known state, if any.
	Failure *glance.Staleness
}

// Section is one card of a page. Its parts are displayed in the order of the fields.
type Section struct {
	Title   string // unique within the page
	Facts   []Fact
	Bars    []Bar
	Columns []string
	Rows    [][]Cell
	Empty   string // displayed instead of a table without rows, unless the section is out of date
	Footer  Cell

	AsOf    time.Time         // when the contents were observed; zero if that is unknown
	Failure *glance.Staleness // set if the contents are out of date
	err     error             // why the loader could not get current contents
}

// Fact is a labelled value.
type Fact struct {
	Label string
	Value Cell
}

// Bar is a progress bar.
type Bar struct {
	Label       string
	Done, Total int
	Grade       spec.Grade
}

// ratioBar returns a bar for a part of an object with the given grade. A full bar is graded
// healthy, whatever else is wrong with the object.
func ratioBar(label string, done, total int, object spec.Grade) Bar {
	switch {
	case total > 0 && done >= total:
		object = spec.Healthy
	case object == spec.Healthy:
		object = spec.InProgress
	}
	return Bar{label, done, total, object}
}

// Cell is a sequence of spans.
type Cell []Span

// Span is a piece of text. At most one of the fields after Text is set, and selects its appearance.
type Span struct {
	Text   string
	Href   string     // a link, relative to the board's root
	Grade  spec.Grade // a state
	Code   bool       // a command or an address
	Line   bool       // text on a line of its own
	Time   time.Time  // a past time, displayed as an age
	Bar    *Bar
	Config *Config // collapsed under Text
}

// Config is an agent's config, indented for display.
type Config struct {
	ID    string // unique within the page, so that an expanded config stays expanded after an update
	Lines []string
}

// Same reports whether p and o differ in nothing but the times at which they were loaded.
func (p *Page) Same(o *Page) bool {
	withoutTimes := func(p Page) Page {
		p.At, p.Sections = time.Time{}, slices.Clone(p.Sections)
		for i := range p.Sections {
			p.Sections[i].AsOf = time.Time{}
		}
		return p
	}
	return reflect.DeepEqual(withoutTimes(*p), withoutTimes(*o))
}

// DisplayGrade returns the grade with which to display something of grade g in the section.
func (s Section) DisplayGrade(g spec.Grade) spec.Grade {
	if s.Failure != nil {
		return glance.Unknown
	}
	return g
}

// addFact appends a fact, unless its value is empty.
func (s *Section) addFact(label string, value Cell) {
	if len(value) > 0 {
		s.Facts = append(s.Facts, Fact{label, value})
	}
}

func (s *Section) addRow(cells ...Cell) { s.Rows = append(s.Rows, cells) }

// limitRows cuts the table to maxRows. If it then lists fewer than total objects, the footer names
// the command that shows more.
func (s *Section) limitRows(total int, command string) {
	if len(s.Rows) > maxRows {
		s.Rows = slices.Clone(s.Rows[:maxRows]) // releases the other rows
	}
	if n := total - len(s.Rows); n > 0 {
		s.Footer = slices.Concat(textf("And %d more:", n), code(command))
	}
}

// truncate shortens s to about n bytes. The result does not keep a long s in memory.
func truncate(s string, n int) string {
	if len(s) <= n {
		return s
	}
	return strings.ToValidUTF8(s[:n], "") + "…"
}

func text(s string) Cell {
	if s == "" {
		return nil
	}
	return Cell{{Text: truncate(s, maxTextLen)}}
}

func textf(format string, args ...any) Cell { return text(fmt.Sprintf(format, args...)) }

func number[N int | uint16 | uint64](n N) Cell { return textf("%d", n) }

func code(s string) Cell { return Cell{{Text: truncate(s, maxTextLen), Code: true}} }

// lines puts each non-empty text on a line of its own.
func lines(texts ...string) (c Cell) {
	for _, s := range texts {
		if s != "" {
			c = append(c, Span{Text: truncate(s, maxTextLen), Line: true})
		}
	}
	return c
}

func badge(state string, g spec.Grade) Cell { return Cell{{Text: stateLabel(state), Grade: g}} }

func ago(t time.Time) Cell {
	if t.IsZero() {
		return nil
	}
	return Cell{{Time: t}}
}

func progress(b Bar) Cell { return Cell{{Bar: &b}} }

// link returns name as a link to its page, or as text if it is not a valid name.
func link(kind Kind, name string) Cell {
	if !wire.ValidName(name) {
		return text(name)
	}
	return Cell{{Text: name, Href: Route{Kind: kind, Name: name}.URL()}}
}

// author describes who made a change, with a link if that was a rollout or an app.
func author(by string) Cell {
	if name, ok := strings.CutPrefix(by, wire.ByRollout); ok {
		return slices.Concat(text("rollout"), link(rollouts, name))
	}
	if name, ok := strings.CutPrefix(by, wire.ByApp); ok {
		return slices.Concat(text("app"), link(apps, name))
	}
	return text(by)
}

// stateLabel returns the display text for a state's name in the API.
func stateLabel(state string) string {
	switch state {
	case string(wire.RolloutReturning):
		return "rolling back"
	case string(wire.RolloutReturned), wire.OutcomeWentBack:
		return "rolled back"
	case wire.OutcomeCalledOff:
		return "cancelled"
	case "left_alone":
		return "skipped"
	}
	return strings.ReplaceAll(glance.StateLabel(state), "_", " ")
}

// stateUnreadable is displayed for an object whose record cannot be decoded.
const stateUnreadable = "unreadable"
