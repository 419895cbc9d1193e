// Package board serves what package glance sees as one live page. Start with [Listen].
//
// The page is whole without scripts. With them it hears server-sent events: its content again when that has changed, otherwise only how
// old its figures are. All viewers share one look, and without any the board hardly looks.
package board

import (
	"context"
	"embed"
	"fmt"
	"net/http"
	"sync"
	"time"

	"muster/cmd/muster/glance"
	"muster/internal/network"
)

//go:embed assets
var assets embed.FS

const (
	idleEvery  = 30 * time.Second // between looks while nobody watches, so that there is something to show once it is blind
	maxViewers = 100              // each takes a megabyte to compress
	writeLimit = 15 * time.Second // a look and its sending
)

// policy lets the page run and load nothing but our files, whatever text got into it.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'"

// Board is a page that is served.
type Board struct {
	URL string

	server  *http.Server
	stop    func()
	viewers chan struct{}

	mu   sync.Mutex
	look func() glance.Picture
	last glance.Picture
}

// Listen binds addr and serves until Close. It calls look from one goroutine at a time.
func Listen(addr string, look func(context.Context) glance.Picture) (*Board, error) {
	l, err := network.Listen(addr)
	if err != nil {
		return nil, fmt.Errorf("listen for the board: %w", err)
	}
	ctx, stop := context.WithCancel(context.Background())
	b := &Board{
		URL: "http://" + l.Addr().String(), stop: stop, viewers: make(chan struct{}, maxViewers),
		look: func() glance.Picture { return look(ctx) },
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", b.page)
	mux.HandleFunc("GET /events", b.events)
	mux.Handle("GET /assets/{file}", http.FileServerFS(assets))
	b.server = &http.Server{
		ReadHeaderTimeout: 5 * time.Second, WriteTimeout: writeLimit, IdleTimeout: time.Minute,
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Security-Policy", policy)
			w.Header().Set("X-Content-Type-Options", "nosniff")
			w.Header().Set("Cache-Control", "no-store")
			mux.ServeHTTP(w, r)
		}),
	}
	go b.server.Serve(l) //nolint:errcheck // returns http.ErrServerClosed when closed, and nothing else can be done
	go func() {
		for wait := glance.Every; sleep(ctx, wait); wait = idleEvery {
			b.picture(idleEvery / 2)
		}
	}()
	return b, nil
}

// Close ends it at once. Pages that are open say so.
func (b *Board) Close() error {
	b.stop()
	return b.server.Close()
}

// picture is one that is younger than an age.
func (b *Board) picture(age time.Duration) glance.Picture {
	b.mu.Lock()
	defer b.mu.Unlock()
	if time.Since(b.last.At) >= age {
		b.last = b.look()
	}
	return b.last
}

// sleep is false when ctx has ended.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
