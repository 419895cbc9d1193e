// Package glance builds the status summary that `muster status` and the board display. Start with
// [Open], then [Poller.Poll], which returns a [Summary].
//
// Each of Muster's functions defines its own section in a [spec.StatusSection]. This package adds
// sections for the NATS servers, the replicas, dead letters and storage. A section that cannot be
// refreshed keeps its last contents, is graded [Unknown], and records when the failure began.
package glance

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"muster/runtime/spec"
	"muster/wire"
)

// Unknown is the grade of a section that could not be refreshed. Package spec defines the other
// grades.
const Unknown spec.Grade = "unknown"

// Summary is the status summary at one point in time, and the output of `muster status -o json`.
type Summary struct {
	At       time.Time  `json:"at"`
	Grade    spec.Grade `json:"grade"`          // the worst grade of any section
	Blind    *Staleness `json:"blind,omitzero"` // set if NATS is unreachable, so that no section is current
	Sections []Section  `json:"sections"`       // worst first
}

// Staleness describes a failure to get current data: when it began, and its reason.
type Staleness struct {
	Since time.Time `json:"since"`
	Why   string    `json:"why"`
}

// Section is the status of one kind of object, such as racks or services.
type Section struct {
	Title    string         `json:"title"`
	Grade    spec.Grade     `json:"grade"`
	AsOf     time.Time      `json:"as_of,omitzero"` // when the contents were observed; zero if never
	Blind    *Staleness     `json:"blind,omitzero"` // set if the last refresh failed
	Counts   []spec.Count   `json:"counts"`         // number of objects in each state, worst first
	Findings []spec.Finding `json:"findings"`       // individual objects worth reporting, worst first
	More     string         `json:"more"`           // shell command that lists all objects
}

// compareGrades orders grades with the worst first.
func compareGrades(a, b spec.Grade) int {
	order := []spec.Grade{spec.Faulty, Unknown, spec.InProgress, spec.Healthy}
	return cmp.Compare(slices.Index(order, a), slices.Index(order, b))
}

// withSummary returns the section updated with sum, a replica's reply that was received at now.
// sum.Age is the age of the data in that reply.
//
// sum is stale if the replica could not read its KV buckets and replied from its cache. The section
// is then marked as Unknown. A stale sum replaces the counts and findings only if the section has
// none yet, or if this is the first failed refresh and sum is newer than they are. Otherwise the
// display would alternate between the caches of different replicas, which differ in age.
func (s Section) withSummary(sum spec.Summary, now time.Time) Section {
	asOf := now.Add(-sum.Age)
	if !sum.Stale || s.AsOf.IsZero() || s.Blind == nil && asOf.After(s.AsOf) {
		s.AsOf = asOf
		s.Counts = slices.DeleteFunc(sum.Counts, func(c spec.Count) bool { return c.N == 0 })
		slices.SortStableFunc(s.Counts, func(a, b spec.Count) int { return compareGrades(a.Grade, b.Grade) })
		slices.SortStableFunc(sum.Findings, func(a, b spec.Finding) int { return compareGrades(a.Grade, b.Grade) })
		s.Findings = sum.Findings[:min(len(sum.Findings), spec.FindingsMax)]
	}
	if sum.Stale {
		return s.withFailure(Staleness{s.AsOf, "the replica that responded cannot read its buckets"})
	}
	s.Blind, s.Grade = nil, s.lastKnownGrade()
	return s
}

// withFailure returns the section marked as Unknown, with its contents unchanged. If the previous
// refresh failed too, the earlier start time is retained.
func (s Section) withFailure(b Staleness) Section {
	if s.Blind != nil {
		b.Since = s.Blind.Since
	}
	s.Blind, s.Grade = &b, Unknown
	return s
}

// lastKnownGrade returns the worst grade in the section's contents, even if they are out of date.
func (s Section) lastKnownGrade() spec.Grade {
	grades := []spec.Grade{spec.Healthy}
	if len(s.Counts) > 0 {
		grades = append(grades, s.Counts[0].Grade)
	}
	if len(s.Findings) > 0 {
		grades = append(grades, s.Findings[0].Grade)
	}
	return slices.MinFunc(grades, compareGrades)
}

// DisplayGrade returns the grade with which to display a count or finding of grade g. That is Unknown
// while the section is out of date, and g otherwise.
func (s Section) DisplayGrade(g spec.Grade) spec.Grade {
	if s.Blind != nil {
		return Unknown
	}
	return g
}

// Omitted returns the N for "and N more" below a list of findings. shown is the number of findings in
// that list. The total from which it is subtracted is the number of counted objects with a grade
// other than spec.Healthy, or the number of findings if that is larger.
func (s Section) Omitted(shown int) int {
	n := 0
	for _, c := range s.Counts {
		if c.Grade != spec.Healthy {
			n += c.N
		}
	}
	return max(n, len(s.Findings)) - shown
}

// Trouble formats the counts that need attention for display, such as "2 out of sync, 1 silent". It
// returns "" if there are none or the section is out of date.
func (s Section) Trouble() string {
	var parts []string
	for _, c := range s.Counts {
		if s.DisplayGrade(c.Grade) == spec.Faulty {
			parts = append(parts, fmt.Sprintf("%d %s", c.N, StateLabel(c.State)))
		}
	}
	return strings.Join(parts, ", ")
}

// StateLabel returns the display text for the state of a count or finding. JSON output uses the
// state itself.
func StateLabel(state string) string {
	if state == wire.HiveOff {
		return "out of sync"
	}
	return state
}

// causesFirst lists the sections so that a fault in one may explain the faults in those after it.
var causesFirst = []string{serversTitle, storageTitle, replicasTitle, "hives", "racks", appsTitle, "functions", "rollouts", "services", deadTitle}

// causeRank orders the sections that need attention. The others keep their order.
func (s Section) causeRank() int {
	if s.Grade != spec.Faulty {
		return 0
	} else if i := slices.Index(causesFirst, s.Title); i >= 0 {
		return i
	}
	return len(causesFirst)
}

// newSummary returns a Summary with a copy of sections, sorted worst first. outage is nil unless
// NATS is unreachable.
func newSummary(sections []Section, outage *Staleness, now time.Time) Summary {
	sections = slices.Clone(sections)
	slices.SortStableFunc(sections, func(a, b Section) int {
		return cmp.Or(compareGrades(a.Grade, b.Grade), compareGrades(a.lastKnownGrade(), b.lastKnownGrade()), cmp.Compare(a.causeRank(), b.causeRank()))
	})
	return Summary{At: now, Grade: sections[0].Grade, Blind: outage, Sections: sections}
}

// Healthy reports whether every section is current and none needs attention.
func (p Summary) Healthy() bool { return compareGrades(p.Grade, Unknown) > 0 }

// Headline returns a one-line summary. It reports a NATS or JetStream outage if there is one, and
// otherwise names the sections with the worst grade if that grade is spec.Faulty or Unknown.
func (p Summary) Headline() string {
	var titles []string
	for _, s := range p.Sections {
		if s.Grade == p.Grade {
			titles = append(titles, s.Title)
		}
	}
	titleList := titles[len(titles)-1]
	if len(titles) > 1 {
		titleList = strings.Join(titles[:len(titles)-1], ", ") + " and " + titleList
	}
	switch {
	case p.Blind != nil:
		return "Status unknown since " + Clock(p.Blind.Since)
	case p.diskHeadline() != "":
		return p.diskHeadline()
	case p.Sections[0].outageHeadline() != "": // a JetStream failure
		return p.Sections[0].outageHeadline()
	case p.Grade == spec.Faulty && titleList == storageTitle:
		return "Storage needs attention"
	case p.Grade == spec.Faulty:
		return strings.ToUpper(titleList[:1]) + titleList[1:] + " need attention"
	case p.Grade == Unknown:
		return "Cannot check " + titleList
	// These findings mean that a check was skipped, or that a process is too old to report
	// readiness.
	case slices.ContainsFunc(p.Sections, func(s Section) bool { return s.hasFinding(stateUnchecked) || s.hasFinding(stateOutdated) }):
		return "All is well, as far as it could be checked"
	}
	return "All is well"
}

// Clock formats t as a time of day in UTC.
func Clock(t time.Time) string { return t.UTC().Format("15:04:05 MST") }

// Same reports whether p and o have equal sections, ignoring their AsOf times.
func (p Summary) Same(o Summary) bool {
	return slices.EqualFunc(p.Sections, o.Sections, func(a, b Section) bool {
		a.AsOf = b.AsOf
		return reflect.DeepEqual(a, b)
	})
}
