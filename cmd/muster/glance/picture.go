// Package glance finds out how everything is, for `muster status` and the board. Start with [Open], then [Eye.Look].
//
// Each function says itself what belongs there, in its [spec.Glance]; this package adds the NATS servers, replicas, dead triggers and
// storage. What cannot be seen stays as it was last seen, is neither well nor wrong, and says since when.
package glance

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"muster/runtime/spec"
)

// Unknown is the grade of what cannot be seen now.
const Unknown spec.Grade = "unknown"

// Picture is how everything is.
type Picture struct {
	At       time.Time  `json:"at"`
	Grade    spec.Grade `json:"grade"`          // the worst of its sections
	Blind    *Blind     `json:"blind,omitzero"` // nothing at all can be seen
	Sections []Section  `json:"sections"`       // the worst first
}

// Blind says why something cannot be seen.
type Blind struct {
	Since time.Time `json:"since"`
	Why   string    `json:"why"`
}

// Section is how the things of one kind are.
type Section struct {
	Title    string         `json:"title"`
	Grade    spec.Grade     `json:"grade"`
	AsOf     time.Time      `json:"as_of,omitzero"` // when it was so; zero: it was never seen
	Blind    *Blind         `json:"blind,omitzero"`
	Counts   []spec.Count   `json:"counts"`
	Findings []spec.Finding `json:"findings"`
	More     string         `json:"more"` // the command that shows all
}

// worse orders grades, the worst first.
func worse(a, b spec.Grade) int {
	order := []spec.Grade{spec.Wrong, Unknown, spec.UnderWay, spec.Well}
	return cmp.Compare(slices.Index(order, a), slices.Index(order, b))
}

// seen is the section after an answer. Replicas know things of different ages: a stale answer replaces nothing newer.
func (s Section) seen(sum spec.Summary, now time.Time) Section {
	asOf := now.Add(-sum.Age)
	if !sum.Stale || s.AsOf.IsZero() || s.Blind == nil && asOf.After(s.AsOf) {
		s.AsOf = asOf
		s.Counts = slices.DeleteFunc(sum.Counts, func(c spec.Count) bool { return c.N == 0 })
		slices.SortStableFunc(s.Counts, func(a, b spec.Count) int { return worse(a.Grade, b.Grade) })
		slices.SortStableFunc(sum.Findings, func(a, b spec.Finding) int { return worse(a.Grade, b.Grade) })
		s.Findings = sum.Findings[:min(len(sum.Findings), spec.FindingsMax)]
	}
	if sum.Stale {
		return s.unseen(Blind{s.AsOf, "the replica that answered cannot read its buckets"})
	}
	s.Blind, s.Grade = nil, s.lastGrade()
	return s
}

// unseen is the section when there is no answer.
func (s Section) unseen(b Blind) Section {
	if s.Blind != nil {
		b.Since = s.Blind.Since
	}
	s.Blind, s.Grade = &b, Unknown
	return s
}

// lastGrade is that of what was last seen.
func (s Section) lastGrade() spec.Grade {
	grades := []spec.Grade{spec.Well}
	if len(s.Counts) > 0 {
		grades = append(grades, s.Counts[0].Grade)
	}
	if len(s.Findings) > 0 {
		grades = append(grades, s.Findings[0].Grade)
	}
	return slices.MinFunc(grades, worse)
}

// Shown is the grade that something in the section is shown with.
func (s Section) Shown(g spec.Grade) spec.Grade {
	if s.Blind != nil {
		return Unknown
	}
	return g
}

// Left is how many things that are not well go unnamed when so many findings are shown.
func (s Section) Left(shown int) int {
	n := 0
	for _, c := range s.Counts {
		if c.Grade != spec.Well {
			n += c.N
		}
	}
	return max(n, len(s.Findings)) - shown
}

// Trouble counts what is wrong in words, as "2 off, 1 silent"; "" for nothing.
func (s Section) Trouble() string {
	var parts []string
	for _, c := range s.Counts {
		if s.Shown(c.Grade) == spec.Wrong {
			parts = append(parts, fmt.Sprintf("%d %s", c.N, c.State))
		}
	}
	return strings.Join(parts, ", ")
}

func pictureOf(sections []Section, blind *Blind, now time.Time) Picture {
	sections = slices.Clone(sections)
	slices.SortStableFunc(sections, func(a, b Section) int { return cmp.Or(worse(a.Grade, b.Grade), worse(a.lastGrade(), b.lastGrade())) })
	return Picture{At: now, Grade: sections[0].Grade, Blind: blind, Sections: sections}
}

// Fine tells whether everything was seen, and nothing is wrong.
func (p Picture) Fine() bool { return worse(p.Grade, Unknown) > 0 }

// Headline says it in a few words.
func (p Picture) Headline() string {
	var titles []string
	for _, s := range p.Sections {
		if s.Grade == p.Grade {
			titles = append(titles, s.Title)
		}
	}
	named := titles[len(titles)-1]
	if len(titles) > 1 {
		named = strings.Join(titles[:len(titles)-1], ", ") + " and " + named
	}
	switch {
	case p.Blind != nil:
		return "Blind since " + Clock(p.Blind.Since)
	case p.Sections[0].outage() != "":
		return p.Sections[0].outage()
	case p.Grade == spec.Wrong && named == storageTitle:
		return "Storage needs attention"
	case p.Grade == spec.Wrong:
		return strings.ToUpper(named[:1]) + named[1:] + " need attention"
	case p.Grade == Unknown:
		return "Cannot see " + named
	case slices.ContainsFunc(p.Sections, func(s Section) bool { return s.has(stateUnchecked) || s.has(stateOutdated) }):
		return "All is well, as far as it could be checked"
	}
	return "All is well"
}

// Clock is a time as logs have it, without its day.
func Clock(t time.Time) string { return t.UTC().Format("15:04:05 MST") }

// Same tells whether two pictures differ in nothing but their ages.
func (p Picture) Same(o Picture) bool {
	return slices.EqualFunc(p.Sections, o.Sections, func(a, b Section) bool {
		a.AsOf = b.AsOf
		return reflect.DeepEqual(a, b)
	})
}
