package status

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"muster/cmd/muster/glance"
	"muster/cmd/muster/screen"
	"muster/runtime/spec"
)

// This file renders a glance.Summary as text: a headline, then for each section a line of counts by
// state and a table of findings.

// maxFindings is the most findings that are printed per section.
const maxFindings = 10

// toneByGrade maps grades to colours. The grade glance.Unknown gets no colour.
var toneByGrade = map[spec.Grade]screen.Tone{spec.Healthy: screen.Good, spec.InProgress: screen.Warn, spec.Faulty: screen.Bad}

// renderToFit renders p with as many findings per section as fit in height lines, up to
// maxFindings. It always allows one finding per section, so the result may exceed height. A height
// of 0 means no limit.
func renderToFit(p glance.Summary, s screen.Screen, height int) string {
	for n := maxFindings; ; n-- {
		if t := render(p, s, n); height <= 0 || n == 1 || strings.Count(t, "\n") <= height {
			return t
		}
	}
}

// page accumulates the rendered text.
type page struct {
	strings.Builder
	screen screen.Screen
	now    time.Time // time of the poll, from which ages are computed
}

// render renders p with at most findingsLimit findings per section.
func render(p glance.Summary, s screen.Screen, findingsLimit int) string {
	out := &page{screen: s, now: p.At}
	headline := screen.Cell{Text: p.Headline() + ".", Tone: toneByGrade[p.Grade]}
	if p.Blind != nil {
		headline.Text = fmt.Sprintf("%s (%s): %s.", p.Headline(), screen.Ago(p.At.Sub(p.Blind.Since)), p.Blind.Why)
	} else if p.Healthy() {
		headline.Tone = screen.Good
	}
	out.writeTable("", []screen.Cell{headline})
	out.WriteByte('\n')
	for _, section := range p.Sections {
		out.writeCounts(section)
		if b := section.Blind; b != nil && p.Blind == nil {
			out.writeTable(indent, []screen.Cell{{Text: "unknown since " + glance.Clock(b.Since) + ": " + b.Why, Tone: screen.Warn}})
		}
		rows := p.Rows(section)
		out.writeFindings(section, rows[:min(findingsLimit, len(rows))])
	}
	return out.String()
}

const indent = "  "

// writeTable writes rows as aligned columns, with indent before every line.
func (p *page) writeTable(indent string, rows ...[]screen.Cell) {
	s := p.screen
	if s.Width > len(indent) {
		s.Width -= len(indent)
	}
	for line := range strings.Lines(s.Table(nil, rows)) {
		p.WriteString(indent + line)
	}
}

// writeCounts writes a section's title and counts, and their age if they are out of date.
func (p *page) writeCounts(s glance.Section) {
	var counts []string
	for _, c := range s.Counts {
		counts = append(counts, fmt.Sprintf("%d %s", c.N, glance.StateLabel(c.State)))
	}
	text := cmp.Or(strings.Join(counts, ", "), "none")
	if s.AsOf.IsZero() { // the section was never refreshed successfully
		text = "not known"
	} else if s.Blind != nil {
		text += " (" + screen.Ago(p.now.Sub(s.AsOf)) + ")"
	}
	// Each count gets its own colour after the layout, unless it was split across lines.
	rest := p.screen.Table(nil, [][]screen.Cell{{{Text: fmt.Sprintf("%-13s", s.Title), Tone: screen.Strong}, {Text: text}}})
	for i, count := range counts {
		if before, after, found := strings.Cut(rest, " "+count); found {
			p.WriteString(before + " " + p.screen.Paint(toneByGrade[s.DisplayGrade(s.Counts[i].Grade)], count))
			rest = after
		}
	}
	p.WriteString(rest)
}

// writeFindings writes some findings of s, followed by the command that shows details of the
// first finding and, if any were omitted, the command that lists them all. If the two commands are
// the same, only the second is printed.
func (p *page) writeFindings(s glance.Section, findings []glance.Row) {
	if len(findings) == 0 {
		return
	}
	var rows [][]screen.Cell
	for _, f := range findings {
		names := strings.Join(f.Names, ", ")
		if f.Cut {
			names += ", …"
		}
		state := glance.StateLabel(f.State)
		if !f.Since.IsZero() {
			state += " " + screen.Age(s.AsOf.Sub(f.Since)) // how long the object has been in this state
		}
		rows = append(rows, []screen.Cell{{Text: names}, {Text: state, Tone: toneByGrade[s.DisplayGrade(f.Grade)]}, {Text: f.Detail}})
	}
	p.writeTable(indent, rows...)
	omitted := s.Omitted(glance.Named(findings))
	if command := s.Findings[0].More; omitted == 0 || command != s.More {
		p.writeTable(indent, []screen.Cell{{Text: "see: " + command, Tone: screen.Faint}})
	}
	if omitted > 0 {
		p.writeTable(indent, []screen.Cell{{Text: fmt.Sprintf("and %d more: %s", omitted, s.More), Tone: screen.Faint}})
	}
}
