package status

import (
	"fmt"
	"strings"
	"time"

	"muster/cmd/muster/glance"
	"muster/cmd/muster/screen"
	"muster/runtime/spec"
)

// most is how many findings of a section are shown where there is room.
const most = 10

var tones = map[spec.Grade]screen.Tone{spec.Well: screen.Good, spec.UnderWay: screen.Warn, spec.Wrong: screen.Bad}

// fit shows as many findings as fit a height, and at least one of each section. Height 0 is no limit.
func fit(p glance.Picture, s screen.Screen, height int) string {
	for n := most; ; n-- {
		if t := text(p, s, n); height <= 0 || n == 1 || strings.Count(t, "\n") <= height {
			return t
		}
	}
}

// page is text for a screen.
type page struct {
	strings.Builder
	screen screen.Screen
	now    time.Time
}

func text(p glance.Picture, s screen.Screen, findings int) string {
	out := &page{screen: s, now: p.At}
	head := screen.Cell{Text: p.Headline() + ".", Tone: tones[p.Grade]}
	if p.Blind != nil {
		head.Text = fmt.Sprintf("%s (%s): %s.", p.Headline(), screen.Ago(p.At.Sub(p.Blind.Since)), p.Blind.Why)
	} else if p.Fine() {
		head.Tone = screen.Good
	}
	out.table("", []screen.Cell{head})
	out.WriteByte('\n')
	for _, section := range p.Sections {
		out.counts(section)
		if b := section.Blind; b != nil && p.Blind == nil {
			out.table(indent, []screen.Cell{{Text: "blind since " + glance.Clock(b.Since) + ": " + b.Why, Tone: screen.Warn}})
		}
		out.findings(section, min(findings, len(section.Findings)))
	}
	return out.String()
}

const indent = "  "

func (p *page) table(indent string, rows ...[]screen.Cell) {
	s := p.screen
	if s.Width > len(indent) {
		s.Width -= len(indent)
	}
	for line := range strings.Lines(s.Table(nil, rows)) {
		p.WriteString(indent + line)
	}
}

func (p *page) counts(s glance.Section) {
	var counts []string
	for _, c := range s.Counts {
		counts = append(counts, fmt.Sprintf("%d %s", c.N, c.State))
	}
	said, tone := strings.Join(counts, ", "), tones[s.Grade]
	if said == "" {
		said, tone = "none", screen.Plain
	}
	if s.AsOf.IsZero() {
		said = "not known"
	} else if s.Blind != nil {
		said += " (" + screen.Ago(p.now.Sub(s.AsOf)) + ")"
	}
	p.table("", []screen.Cell{{Text: fmt.Sprintf("%-13s", s.Title), Tone: screen.Strong}, {Text: said, Tone: tone}})
}

func (p *page) findings(s glance.Section, n int) {
	if n == 0 {
		return
	}
	var rows [][]screen.Cell
	for _, f := range s.Findings[:n] {
		state := f.State
		if !f.Since.IsZero() {
			state += " " + screen.Age(s.AsOf.Sub(f.Since))
		}
		rows = append(rows, []screen.Cell{{Text: f.Name}, {Text: state, Tone: tones[s.Shown(f.Grade)]}, {Text: f.Detail}})
	}
	p.table(indent, rows...)
	left := s.Left(n)
	if more := s.Findings[0].More; left == 0 || more != s.More {
		p.table(indent, []screen.Cell{{Text: "see: " + more, Tone: screen.Faint}})
	}
	if left > 0 {
		p.table(indent, []screen.Cell{{Text: fmt.Sprintf("and %d more: %s", left, s.More), Tone: screen.Faint}})
	}
}
