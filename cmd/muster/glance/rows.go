package glance

import (
	"slices"
	"strings"
	"time"

	"muster/runtime/spec"
)

// This file condenses the findings for display, so that a failure appears once however many objects
// it affects. JSON output has the findings themselves.

const (
	appsTitle = "apps"
	// maxRowNames is the number of objects that a row names.
	maxRowNames = 4
	// sameOnset is how far apart two failures may begin and still count as one.
	sameOnset = time.Minute
)

// Row is a finding that stands for all objects of a section with the same failure.
type Row struct {
	spec.Finding
	Names []string // the first objects, starting with Finding.Name
	Cut   bool     // there are more objects than Names
}

// Rows returns the findings of s, which must be a section of p, for display.
func (p Summary) Rows(s Section) (rows []Row) {
	for _, f := range s.Findings {
		f.Detail = p.withoutAppErrors(f)
		i := slices.IndexFunc(rows, func(r Row) bool {
			return r.State == f.State && r.Grade == f.Grade && r.Detail == f.Detail && r.Since.Sub(f.Since).Abs() <= sameOnset
		})
		switch {
		case i < 0:
			rows = append(rows, Row{Finding: f, Names: []string{f.Name}})
		case len(rows[i].Names) < maxRowNames:
			rows[i].Names = append(rows[i].Names, f.Name)
		default:
			rows[i].Cut = true
		}
	}
	return rows
}

// Named returns the number of objects that rows name, for [Section.Omitted].
func Named(rows []Row) (n int) {
	for _, r := range rows {
		n += len(r.Names)
	}
	return n
}

// withoutAppErrors returns the detail of f, with a reference in place of each agent's error that the
// finding of its app already quotes.
func (p Summary) withoutAppErrors(f spec.Finding) string {
	i := slices.IndexFunc(p.Sections, func(s Section) bool { return s.Title == appsTitle && s.Blind == nil })
	if f.Parts == nil || i < 0 {
		return f.Detail
	}
	parts := slices.Clone(*f.Parts)
	for j, part := range parts {
		if slices.ContainsFunc(p.Sections[i].Findings, func(app spec.Finding) bool {
			return app.Name == part.Agent && strings.Contains(app.Detail, strings.TrimSuffix(part.Text, "…"))
		}) {
			parts[j].Text = "see apps"
		}
	}
	return spec.JoinParts(parts)
}
