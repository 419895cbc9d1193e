package app

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-json-experiment/json"

	"muster/functions/app/internal/machine"
	"muster/runtime/index"
	"muster/runtime/store"
	"muster/wire"
)

// catalog is an in-memory copy of all apps. Call Sync to bring it up to date.
type catalog struct {
	*index.Index
	mu     sync.Mutex
	byName map[string]entry
	latest restore
}

// restore is the latest restore from a backup. It is the zero value if there was none.
type restore struct {
	id string
	at time.Time
}

// entry is one revision of an app. It is shared, and must not be modified.
type entry struct {
	name     string
	revision uint64
	app      *machine.App // nil if the record is corrupt
}

func newCatalog(bucket store.Log) *catalog {
	c := &catalog{byName: map[string]entry{}}
	c.Index = index.New(bucket, func(r wire.Revision) {
		c.mu.Lock()
		defer c.mu.Unlock()
		if mark := (wire.Restored{}); r.Key == wire.KeyAppsRestore && json.Unmarshal(r.Value, &mark) == nil {
			c.latest = restore{mark.ID, r.Time}
		}
		if delete(c.byName, r.Key); !r.Absent() && wire.ValidName(r.Key) {
			app, _ := machine.Decode(r.Value) // status reports the error
			c.byName[r.Key] = entry{r.Key, r.Revision, app}
		}
	})
	return c
}

// entries returns all apps, sorted by name.
func (c *catalog) entries() []entry {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.SortedFunc(maps.Values(c.byName), func(a, b entry) int { return strings.Compare(a.name, b.name) })
}

// isCurrent reports whether e is the latest known revision of its app.
func (c *catalog) isCurrent(e entry) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.byName[e.name].revision == e.revision
}

func (c *catalog) latestRestore() restore {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.latest
}
