package board

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"muster/cmd/muster/board/internal/pages"
	"muster/cmd/muster/glance"
)

// This file serves the lists and the pages of single objects, which package pages builds.

// maxPageRequests bounds the requests for such pages that are in progress, apart from event streams.
const maxPageRequests = 100

// objectPage is the data of the template "object".
type objectPage struct {
	frame
	*pages.Page
	Title  string
	Filter *filter // nil if the page has no filter form
}

// filter holds the filter form's fields as the viewer entered them.
type filter struct{ Name, Label string }

// handlePages registers the pages of each kind, and their event streams under /events.
func (b *Board) handlePages(mux *http.ServeMux) {
	for _, kind := range pages.Kinds() {
		for _, path := range []string{"/" + string(kind), "/" + string(kind) + "/{name...}"} {
			mux.HandleFunc("GET "+path, func(w http.ResponseWriter, r *http.Request) { b.serveObjectPage(w, r, kind) })
			mux.HandleFunc("GET /events"+path, func(w http.ResponseWriter, r *http.Request) { b.serveObjectEvents(w, r, kind) })
		}
	}
}

func (b *Board) serveObjectPage(w http.ResponseWriter, r *http.Request, kind pages.Kind) {
	name := r.PathValue("name")
	if name == "" && strings.HasSuffix(r.URL.Path, "/") {
		// The links in a list's events are relative to its URL without the slash. http.Redirect would
		// make the location absolute, and so drop a proxy's path prefix.
		w.Header().Set("Location", strings.TrimSuffix("../"+string(kind)+"?"+r.URL.RawQuery, "?"))
		w.WriteHeader(http.StatusFound)
		return
	}
	view := objectPage{frame: b.newFrame(rootOf(r), kind), Title: kind.Title()}
	if (pages.Route{Kind: kind, Name: name}).HasFilter() {
		query := r.URL.Query()
		view.Filter = &filter{query.Get("name"), strings.Join(query["label"], ",")}
	}
	route, err := pages.ParseRoute(kind, name, r.URL.RawQuery)
	if err != nil {
		view.Page = &pages.Page{State: "invalid request", Message: err.Error()}
		render(w, http.StatusBadRequest, "object", view)
		return
	}
	view.Title, view.Events = route.Title(), "events/"+route.URL()
	select {
	case b.pageRequests <- struct{}{}:
		defer func() { <-b.pageRequests }()
	default:
		why := fmt.Sprintf("this board has reached its limit of %d concurrent requests", maxPageRequests)
		view.Page = &pages.Page{Failure: &glance.Staleness{Since: view.Now, Why: why}}
		render(w, http.StatusServiceUnavailable, "object", view)
		return
	}
	entry := b.pages.Open(route)
	defer entry.Close()
	view.Page, view.Now = entry.Page(glance.PollInterval/4), time.Now()
	status := http.StatusOK
	if view.NotFound {
		status = http.StatusNotFound
	} else if view.Failure != nil && len(view.Sections) == 0 {
		status = http.StatusServiceUnavailable
	}
	render(w, status, "object", view)
}

// serveObjectEvents streams the updates of the page whose path follows /events.
func (b *Board) serveObjectEvents(w http.ResponseWriter, r *http.Request, kind pages.Kind) {
	route, err := pages.ParseRoute(kind, r.PathValue("name"), r.URL.RawQuery)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	// Links are relative to the page, which is one level above its event stream.
	view := objectPage{frame: b.newFrame(cmp.Or(strings.TrimPrefix(rootOf(r), "../"), "./"), kind), Title: route.Title()}
	if route.HasFilter() {
		view.Filter = &filter{} // board.js keeps the form that the page already has
	}
	entry := b.pages.Open(route)
	defer entry.Close()
	b.stream(w, r, func(out io.Writer) (time.Time, error) {
		previous := view.Page
		view.Page, view.Now = entry.Page(glance.PollInterval), time.Now()
		if previous == nil || !view.Same(previous) {
			if err := writeContent(out, "object-content", view); err != nil {
				return view.At, err
			}
		}
		asOf := map[string]string{}
		for _, s := range view.Sections {
			asOf[sectionID(s.Title)] = timestamp(s.AsOf)
		}
		return view.At, writeAges(out, asOf)
	})
}
