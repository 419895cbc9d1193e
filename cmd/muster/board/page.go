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

// unfolded is how many findings of a section are shown before the viewer asks for the others.
const unfolded = 6

//go:embed page.html
var source string

var templates = sync.OnceValue(func() *template.Template {
	return template.Must(template.New("page").Funcs(template.FuncMap{
		"id":    idOf,
		"safe":  screen.Safe,
		"clock": glance.Clock,
		"stamp": stamp,
		"age":   func(now, then time.Time) string { return screen.Age(now.Sub(then)) },
		"first": func(s glance.Section) rows { return rows{s, s.Findings[:min(len(s.Findings), unfolded)]} },
		"rest":  func(s glance.Section) rows { return rows{s, s.Findings[min(len(s.Findings), unfolded):]} },
	}).Parse(source))
})

// rows are some findings of a section.
type rows struct {
	glance.Section
	Rows []spec.Finding
}

func idOf(title string) string { return strings.ReplaceAll(title, " ", "-") }

func stamp(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z") }

func (b *Board) page(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	_ = templates().Execute(w, b.picture(glance.Every/4)) // it fails when the viewer has gone
}
