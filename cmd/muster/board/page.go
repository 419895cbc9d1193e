package board

import (
	_ "embed"
	"html/template"
	"net/http"
	"strings"
	"sync"
	"time"

	"muster/cmd/muster/glance"
	"muster/cmd/muster/screen"
	"muster/runtime/spec"
)

// This file renders the web dashboard (the board) from the status summary, using the template
// page.html. Package glance builds that summary, which has a section for each kind of object, such
// as services.

// visibleFindings is the number of findings (objects that may need an operator's attention) that a
// section shows initially. The rest are in a collapsed <details> element.
const visibleFindings = 6

//go:embed page.html
var pageTemplate string

var templates = sync.OnceValue(func() *template.Template {
	return template.Must(template.New("page").Funcs(template.FuncMap{
		"id":        sectionID,
		"safe":      screen.Safe, // replaces control characters with escapes; HTML escaping still applies
		"label":     glance.StateLabel,
		"clock":     glance.Clock, // formats a time of day in UTC
		"timestamp": timestamp,
		"age":       func(now, then time.Time) string { return screen.Age(now.Sub(then)) },
		"first": func(s glance.Section) findingRows {
			return findingRows{s, s.Findings[:min(len(s.Findings), visibleFindings)]}
		},
		"rest": func(s glance.Section) findingRows {
			return findingRows{s, s.Findings[min(len(s.Findings), visibleFindings):]}
		},
	}).Parse(pageTemplate))
})

// findingRows is the data of the "rows" template: a section and a subset of its findings.
type findingRows struct {
	glance.Section
	Rows []spec.Finding
}

// sectionID returns the HTML id of the section with the given title.
func sectionID(title string) string { return strings.ReplaceAll(title, " ", "-") }

// timestamp formats t for a datetime attribute and for JavaScript's Date.parse.
func timestamp(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z") }

// servePage serves the whole page, from a summary that is at most a quarter of the poll interval
// (glance.Every) old.
func (b *Board) servePage(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	_ = templates().Execute(w, b.summary(glance.Every/4)) // fails if the browser has disconnected
}
