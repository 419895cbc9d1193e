package pages

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"muster/cmd/muster/glance"
)

const (
	// maxEntries bounds the cached pages that no viewer has open. They provide the last known state
	// during an outage.
	maxEntries = 128
	maxLoads   = 8 // pages that are loaded concurrently
	// loadTimeout includes the wait for one of the maxLoads slots. It is well below the time after
	// which a browser considers its event stream lost.
	loadTimeout = 6 * time.Second
	// maxOutageGap is the longest time between two failed loads that count as one outage. It exceeds
	// the interval at which a page without JavaScript reloads.
	maxOutageGap = 30 * time.Second
)

var errBusy = errors.New("the board is busy loading other pages")

// Cache loads pages, and shares each among its viewers. It is safe for concurrent use.
type Cache struct {
	ctx   context.Context // of all loads, so that a viewer who leaves does not fail a shared load
	src   Source
	loads chan struct{} // semaphore

	mu      sync.Mutex
	entries map[Route]*Entry
	idle    []*Entry // the entries without users, least recently used first
}

// Entry is the cached page of one route.
type Entry struct {
	cache *Cache
	route Route
	users int // guarded by cache.mu

	// lock guards page and is held during a load. It is a channel because a goroutine that is blocked
	// on a mutex would stop the fake clock of tests.
	lock chan struct{}
	page *Page
}

// NewCache returns a cache that loads pages from src until ctx ends.
func NewCache(ctx context.Context, src Source) *Cache {
	return &Cache{ctx: ctx, src: src, loads: make(chan struct{}, maxLoads), entries: map[Route]*Entry{}}
}

// Open returns the entry of r, which stays cached at least until [Entry.Close]. The caller must
// bound the number of open entries.
func (c *Cache) Open(r Route) *Entry {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.entries[r]
	if e == nil {
		e = &Entry{cache: c, route: r, lock: make(chan struct{}, 1), page: &Page{}}
		c.entries[r] = e
	}
	c.idle = slices.DeleteFunc(c.idle, func(other *Entry) bool { return other == e })
	e.users++
	return e
}

// Close allows the entry to be evicted.
func (e *Entry) Close() {
	c := e.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	if e.users--; e.users > 0 {
		return
	}
	if len(e.page.Sections) == 0 && len(c.idle) == maxEntries { // it has no last known state, and must not displace one
		delete(c.entries, e.route)
	} else if c.idle = append(c.idle, e); len(c.idle) > maxEntries {
		delete(c.entries, c.idle[0].route)
		c.idle = slices.Delete(c.idle, 0, 1)
	}
}

// Page returns the entry's page, after reloading it if it is maxAge old or older.
func (e *Entry) Page(maxAge time.Duration) *Page {
	e.lock <- struct{}{}
	defer func() { <-e.lock }()
	if start := time.Now(); start.Sub(e.page.At) >= maxAge {
		if start.Sub(e.page.At) > maxOutageGap {
			e.page = e.page.withoutFailures()
		}
		loaded, err := e.cache.load(e.route)
		if err == nil {
			e.page = e.page.updated(loaded, start, time.Now())
		} else {
			e.page = e.page.failed(loaded, e.cache.explain(err, start), time.Now())
		}
	}
	return e.page
}

func (c *Cache) load(r Route) (Page, error) {
	ctx, cancel := context.WithTimeout(c.ctx, loadTimeout)
	defer cancel()
	select {
	case c.loads <- struct{}{}:
		defer func() { <-c.loads }()
		return load(ctx, c.src, r)
	case <-time.After(loadTimeout / 2): // a load with less time would wrongly blame the replicas
		return Page{}, errBusy
	}
}

// explain describes the failure of a load that began at start. An outage of NATS takes precedence
// over err, because it also makes replicas appear unresponsive.
func (c *Cache) explain(err error, start time.Time) glance.Staleness {
	outage := c.src.Outage(c.ctx)
	if outage == nil {
		return glance.Staleness{Since: start, Why: err.Error()}
	}
	if outage.Since.After(start) {
		outage.Since = start
	}
	return *outage
}

// updated returns the successor of p after a successful load. A section whose own request failed
// keeps its previous contents.
func (p *Page) updated(loaded Page, start, now time.Time) *Page {
	loaded.At = now
	for i, s := range loaded.Sections {
		if s.err == nil {
			loaded.Sections[i].AsOf = now
			continue
		}
		previous := Section{Title: s.Title}
		if j := slices.IndexFunc(p.Sections, func(o Section) bool { return o.Title == s.Title }); j >= 0 {
			previous = p.Sections[j]
		}
		previous.Failure = continued(previous.Failure, glance.Staleness{Since: start, Why: s.err.Error()})
		loaded.Sections[i] = previous
	}
	return &loaded
}

// failed returns the successor of p after a failed load: p's sections, marked as out of date. If p
// has none, the sections of stale take their place. An earlier "not found" is dropped, because the
// object may have been created since.
func (p *Page) failed(stale Page, failure glance.Staleness, now time.Time) *Page {
	next := &Page{At: now, Failure: continued(p.Failure, failure), Sections: slices.Clone(p.Sections)}
	if len(next.Sections) == 0 {
		next.Sections = stale.Sections
	}
	for i := range next.Sections {
		next.Sections[i].Failure = continued(next.Sections[i].Failure, failure)
	}
	return next
}

func (p *Page) withoutFailures() *Page {
	next := &Page{Sections: slices.Clone(p.Sections)}
	for i := range next.Sections {
		next.Sections[i].Failure = nil
	}
	return next
}

// continued returns failure, with the start time of the previous one if there is any.
func continued(previous *glance.Staleness, failure glance.Staleness) *glance.Staleness {
	if previous != nil {
		failure.Since = previous.Since
	}
	return &failure
}
