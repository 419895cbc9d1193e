// Package board serves the board, which shows the fleet's status summary, a [glance.Summary], and
// has a page for each hive, app, rollout, rack and service. Start with [ListenWithPages].
//
// Pages are rendered on the server and work without JavaScript. With JavaScript a page receives
// server-sent events: new content when it has changed, and otherwise only new timestamps. All
// viewers (open pages) of the overview share one cached summary. Their requests refresh it; without
// viewers, a background loop refreshes it every idlePollInterval. Other pages are loaded only for
// viewers. All URLs in a page are relative, so that the board works under any path prefix.
package board

import (
	"context"
	"embed"
	"fmt"
	"net/http"
	"sync"
	"time"

	"muster/cmd/muster/board/internal/pages"
	"muster/cmd/muster/glance"
	"muster/internal/ctxtime"
	"muster/internal/network"
)

//go:embed assets
var assets embed.FS

const (
	// idlePollInterval is the poll interval without viewers. Polling continues so that a viewer
	// who arrives during an outage gets a recent last known state.
	idlePollInterval = 30 * time.Second

	maxViewers   = 100              // each event stream needs about 1 MB for its gzip state
	writeTimeout = 15 * time.Second // limits a write to a viewer, including the poll that precedes it
)

// contentSecurityPolicy restricts the page to the board's own scripts and assets, as a second
// defence against markup in the text that it displays.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'self'"

// Board is a running dashboard server.
type Board struct {
	URL string

	server  *http.Server
	stop    func()        // cancels polling
	viewers chan struct{} // semaphore with one slot per open event stream

	pages        *pages.Cache  // nil if the board has only the overview
	pageRequests chan struct{} // semaphore; see maxPageRequests

	mu     sync.Mutex // serializes poll and guards cached
	poll   func() glance.Summary
	cached glance.Summary
}

// ListenWithPages binds addr and serves the whole board until Close, with data from poller. It
// refuses requests for any host but addr's and loopback names.
func ListenWithPages(addr string, poller *glance.Poller) (*Board, error) {
	return ListenForHosts(addr, nil, poller)
}

// ListenForHosts is like [ListenWithPages], but also serves requests for the given host names and
// IP addresses.
func ListenForHosts(addr string, hosts []string, poller *glance.Poller) (*Board, error) {
	return listen(addr, hosts, poller.Poll, poller)
}

// Listen is like [ListenWithPages], but serves only the overview. poll must return the current
// status summary. It is never called concurrently.
func Listen(addr string, poll func(context.Context) glance.Summary) (*Board, error) {
	return listen(addr, nil, poll, nil)
}

func listen(addr string, hosts []string, poll func(context.Context) glance.Summary, src pages.Source) (*Board, error) {
	l, err := network.Listen(addr)
	if err != nil {
		return nil, fmt.Errorf("listen for the board: %w", err)
	}
	hosts = append([]string{addr, l.Addr().String()}, hosts...)
	ctx, stop := context.WithCancel(context.Background())
	b := &Board{
		URL: "http://" + l.Addr().String(), stop: stop, viewers: make(chan struct{}, maxViewers),
		poll: func() glance.Summary { return poll(ctx) },
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", b.serveOverview)
	mux.HandleFunc("GET /events", b.serveOverviewEvents)
	mux.Handle("GET /assets/{file}", http.FileServerFS(assets))
	if src != nil {
		b.pages, b.pageRequests = pages.NewCache(ctx, src), make(chan struct{}, maxPageRequests)
		b.handlePages(mux)
	}
	b.server = &http.Server{
		ReadHeaderTimeout: 5 * time.Second, WriteTimeout: writeTimeout, IdleTimeout: time.Minute,
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Security-Policy", contentSecurityPolicy)
			w.Header().Set("X-Content-Type-Options", "nosniff")
			w.Header().Set("Cache-Control", "no-store")
			if checkHost(w, r, hosts) {
				mux.ServeHTTP(w, r)
			}
		}),
	}
	go b.server.Serve(l) //nolint:errcheck // returns http.ErrServerClosed after Close; other errors cannot be handled here
	// Keep the cache warm without viewers. The first poll comes after glance.PollInterval, the short
	// interval at which viewers are updated. The loop skips a poll if the cached summary is less
	// than half an idlePollInterval old.
	go func() {
		for wait := glance.PollInterval; ctxtime.Sleep(ctx, wait); wait = idlePollInterval {
			b.summary(idlePollInterval / 2)
		}
	}()
	return b, nil
}

// Close stops the server immediately. Open pages then display that the board is unreachable.
func (b *Board) Close() error {
	b.stop()
	return b.server.Close()
}

// summary returns the cached status summary, after refreshing it if it is maxAge old or older.
func (b *Board) summary(maxAge time.Duration) glance.Summary {
	b.mu.Lock()
	defer b.mu.Unlock()
	if time.Since(b.cached.At) >= maxAge {
		b.cached = b.poll()
	}
	return b.cached
}
