package board

import (
	"cmp"
	"embed"
	"html/template"
	"net/http"
	"strings"
	"sync"
	"time"

	"muster/cmd/muster/board/internal/pages"
	"muster/cmd/muster/glance"
	"muster/cmd/muster/screen"
)

//go:embed templates
var templateFiles embed.FS

var templates = sync.OnceValue(func() *template.Template {
	return template.Must(template.New("").Funcs(template.FuncMap{
		"id":        sectionID,
		"safe":      screen.Safe, // replaces control characters with escapes; HTML escaping still applies
		"label":     glance.StateLabel,
		"clock":     glance.Clock, // formats a time of day in UTC
		"timestamp": timestamp,
		"age":       func(now, then time.Time) string { return screen.Age(now.Sub(then)) },
		"cell":      func(p objectPage, s pages.Section, c pages.Cell) cell { return cell{p.frame, s, c} },
		"bar":       func(s pages.Section, b pages.Bar) pages.Bar { b.Grade = s.DisplayGrade(b.Grade); return b },
	}).ParseFS(templateFiles, "templates/*.html"))
})

// frame is the data that every page has.
type frame struct {
	Root   string // the URL of the overview, relative to the page; it ends in "/"
	Events string // the URL of the page's event stream, relative to Root; "" if it has none
	Now    time.Time
	Kinds  []pages.Kind // the navigation bar's entries; nil if the board has only the overview
	Kind   pages.Kind   // the current entry; "" on the overview
}

// cell is the data of the template "cell".
type cell struct {
	frame
	Section pages.Section
	Spans   pages.Cell
}

func (b *Board) newFrame(root string, kind pages.Kind) frame {
	f := frame{Root: root, Now: time.Now(), Kind: kind}
	if b.pages != nil {
		f.Kinds = pages.Kinds()
	}
	return f
}

// rootOf returns the URL of the overview, relative to the requested URL.
func rootOf(r *http.Request) string {
	return cmp.Or(strings.Repeat("../", strings.Count(r.URL.EscapedPath(), "/")-1), "./")
}

// render responds with the output of the named template.
func render[V overview | objectPage](w http.ResponseWriter, status int, template string, view V) {
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(status)
	_ = templates().ExecuteTemplate(w, template, view) // fails if the browser has disconnected
}

// sectionID returns the HTML id of the section with the given title.
func sectionID(title string) string { return strings.ReplaceAll(title, " ", "-") }

// timestamp formats t for a datetime attribute and for JavaScript's Date.parse.
func timestamp(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z") }
