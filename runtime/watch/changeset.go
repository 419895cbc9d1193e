package watch

import (
	"maps"
	"slices"
	"sync"

	"muster/runtime/internal/syncx"
)

// ChangeSet is a set of changed names with a wake-up channel. Producers call Add, which never blocks. A
// single consumer waits on C and then calls Take. Repeated changes to one name are coalesced.
type ChangeSet struct {
	C chan struct{} // receives a signal after Add; several calls may share one signal

	mu    sync.Mutex
	names map[string]struct{}
}

// NewChangeSet returns an empty set.
func NewChangeSet() *ChangeSet {
	return &ChangeSet{C: make(chan struct{}, 1), names: map[string]struct{}{}}
}

// Add adds a name to the set and signals C. It does not block.
func (n *ChangeSet) Add(name string) {
	n.mu.Lock()
	n.names[name] = struct{}{}
	n.mu.Unlock()
	syncx.Signal(n.C)
}

// Take empties the set and returns its names in no particular order.
func (n *ChangeSet) Take() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	names := slices.AppendSeq(make([]string, 0, len(n.names)), maps.Keys(n.names))
	clear(n.names)
	return names
}
