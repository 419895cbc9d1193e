package board

import (
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"muster/cmd/muster/board/internal/pages"
	"muster/cmd/muster/glance"
	"muster/wire"
)

// This file serves the overview, which shows the status summary. Package glance builds that summary,
// which has a section for each kind of object, such as services.

// visibleFindings is the number of findings (objects that may need an operator's attention) that a
// section shows initially. The rest are in a collapsed <details> element.
const visibleFindings = 6

// overview is the data of the template "overview".
type overview struct {
	frame
	glance.Summary
}

// findingRows is the data of the template "rows": a section and a subset of its findings.
type findingRows struct {
	glance.Section
	Rows     []glance.Row
	hasPages bool
}

// First returns the findings of s that are visible initially.
func (o overview) First(s glance.Section) findingRows {
	rows := o.Rows(s)
	return o.rows(s, rows[:min(len(rows), visibleFindings)])
}

// Rest returns the findings of s that are collapsed initially.
func (o overview) Rest(s glance.Section) findingRows {
	rows := o.Rows(s)
	return o.rows(s, rows[min(len(rows), visibleFindings):])
}

// Unnamed returns the number of objects that are worth reporting, but that no row of s names.
func (o overview) Unnamed(s glance.Section) int { return s.Omitted(glance.Named(o.Rows(s))) }

func (o overview) rows(s glance.Section, rows []glance.Row) findingRows {
	return findingRows{s, rows, slices.Contains(o.Kinds, pages.Kind(s.Title))}
}

// Links reports whether the finding with the given name has a page to link to.
func (f findingRows) Links(name string) bool { return f.hasPages && wire.ValidName(name) }

// healthyNames matches the state of a count that names the healthy functions.
var healthyNames = regexp.MustCompile(`^healthy \(([a-z0-9, -]+)\)$`)

// HealthyNames returns the objects that a count of s names, if they have pages to link to.
func (o overview) HealthyNames(s glance.Section, state string) []string {
	if m := healthyNames.FindStringSubmatch(state); m != nil && slices.Contains(o.Kinds, pages.Kind(s.Title)) {
		return strings.Split(m[1], ", ")
	}
	return nil
}

// serveOverview serves the whole page, from a summary that is at most a quarter of
// glance.PollInterval old.
func (b *Board) serveOverview(w http.ResponseWriter, _ *http.Request) {
	summary := b.summary(glance.PollInterval / 4)
	f := b.newFrame("./", "")
	f.Events = "events"
	render(w, http.StatusOK, "overview", overview{f, summary})
}

func (b *Board) serveOverviewEvents(w http.ResponseWriter, r *http.Request) {
	var sent glance.Summary
	b.stream(w, r, func(out io.Writer) (time.Time, error) {
		previous := sent
		sent = b.summary(glance.PollInterval)
		return sent.At, writeOverviewEvents(out, b.newFrame("./", ""), previous, sent)
	})
}

// writeOverviewEvents writes the events that update the overview from the summary previous to
// current. It sends new content only if more than the timestamps changed.
func writeOverviewEvents(out io.Writer, f frame, previous, current glance.Summary) error {
	if !current.Same(previous) {
		if err := writeContent(out, "overview-content", overview{f, current}); err != nil {
			return err
		}
	}
	asOf := map[string]string{}
	for _, s := range current.Sections {
		asOf[sectionID(s.Title)] = timestamp(s.AsOf)
	}
	return writeAges(out, asOf)
}
