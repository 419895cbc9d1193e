// Package census is the fleet index: the summary of all hives that each replica holds in memory.
// For each hive it keeps just enough of the declaration, the latest report and the labels to list
// the hive and to decide whether it is in sync.
//
// Start with [Census]. The caller feeds it key-value revisions through Declare, Report and Label,
// and queries it through List and Fleet. The package reads neither buckets nor clocks.
//
// The caller must pass the revisions of each key in order. Query results then depend only on the
// latest revision of each key, not on the order in which different keys were updated. Replicas that
// have received the same revisions therefore agree, and a client can fetch each page of a listing
// from a different replica.
package census

import (
	"slices"
	"strings"
	"sync"

	"muster/internal/fleet"
	"muster/wire"
)

// Census is the fleet index. It is safe for concurrent use. The zero value is an empty index.
type Census struct {
	mu       sync.Mutex
	byName   map[string]*hive
	sorted   []*hive // sorted by name; may include hives that are undeclared or have been deleted
	unsorted []*hive // added since the last merge into sorted
}

// hive is the index entry of one hive. It is kept small, because there may be hundreds of
// thousands.
type hive struct {
	name       string
	revision   uint64 // revision of the declaration; 0 if the hive is not declared
	declaredAt int64  // when the declaration was stored, in Unix ns
	desired    Declaration
	report     *report // nil if no report is stored
	labels     *labels // nil if no labels are stored
}

// labels holds the labels of one hive.
type labels struct {
	tokens     string // all labels, each formatted by labelToken, concatenated
	storedAt   int64  // when the labels were stored, in Unix ns
	unreadable bool   // the stored labels cannot be decoded
	drained    bool
}

// labelToken formats one label. The surrounding spaces make a substring search match whole labels
// only.
func labelToken(key, value string) string { return " " + key + "=" + value + " " }

// empty reports whether the hive has no declaration, report or labels, so that its entry can be
// dropped.
func (h *hive) empty() bool { return h.revision == 0 && h.report == nil && h.labels == nil }

// update calls f, under the lock, with the entry of the named hive. It creates and deletes entries
// as needed. If name is not a valid hive name, the bucket key was written by hand, and update does
// nothing.
func (c *Census) update(name string, f func(*hive)) {
	if !wire.ValidName(name) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	h, exists := c.byName[name]
	if !exists {
		h = &hive{name: name}
	}
	f(h)
	switch {
	case h.empty():
		delete(c.byName, name)
	case !exists:
		if c.byName == nil {
			c.byName = map[string]*hive{}
		}
		c.byName[name] = h
		// Merging also drops empty entries, which bounds memory use even if no query ever arrives.
		if c.unsorted = append(c.unsorted, h); len(c.unsorted) > len(c.sorted) {
			c.sortedHives()
		}
	}
}

// Declare records the latest revision r of a hive's declaration. d is the decoded value of r. If r
// is a deletion, the hive becomes undeclared.
func (c *Census) Declare(r wire.Revision, d Declaration) {
	c.update(r.Key, func(h *hive) {
		h.revision, h.declaredAt, h.desired = r.Revision, r.Time.UnixNano(), d
		if r.Absent() {
			h.revision, h.desired = 0, Declaration{}
		}
		if h.report != nil {
			h.report.compared = false // invalidates the cached in-sync result
		}
	})
}

// Label is like [Census.SetLabels], for a hive that is not drained.
func (c *Census) Label(r wire.Revision, all map[string]string, readable bool) {
	record := &fleet.Labels{LabelRecord: wire.LabelRecord{Labels: all}}
	if !readable {
		record = nil
	}
	c.SetLabels(r, record)
}

// SetLabels records the latest revision r of a hive's labels. record is nil if r could not be decoded.
func (c *Census) SetLabels(r wire.Revision, record *fleet.Labels) {
	var l *labels
	if !r.Absent() && record == nil {
		l = &labels{storedAt: r.Time.UnixNano(), unreadable: true}
	} else if !r.Absent() && (len(record.Labels) > 0 || record.Drain != nil) { // removing the last label leaves an empty record
		l = &labels{storedAt: r.Time.UnixNano(), drained: record.Drain != nil}
		for key, value := range record.Labels {
			if wire.ValidName(key) && wire.ValidName(value) { // a selector cannot name any other label
				l.tokens += labelToken(key, value)
			}
		}
	}
	c.update(r.Key, func(h *hive) { h.labels = l })
}

// sortedHives merges newly added hives into c.sorted and returns that slice. The caller must hold
// c.mu.
func (c *Census) sortedHives() []*hive {
	if len(c.unsorted) == 0 {
		return c.sorted
	}
	slices.SortFunc(c.unsorted, func(a, b *hive) int { return compareName(a, b.name) })
	old, merged := c.sorted, make([]*hive, 0, len(c.sorted)+len(c.unsorted))
	for _, h := range c.unsorted {
		i, _ := slices.BinarySearchFunc(old, h.name, compareName)
		merged, old = append(append(merged, old[:i]...), h), old[i:]
	}
	c.sorted, c.unsorted = slices.DeleteFunc(append(merged, old...), (*hive).empty), nil
	return c.sorted
}

func compareName(h *hive, name string) int { return strings.Compare(h.name, name) }

// selector lists the labels that a hive must have, each formatted by labelToken.
type selector []string

func newSelector(labels map[string]string) (s selector) {
	for key, value := range labels {
		s = append(s, labelToken(key, value))
	}
	return s
}

// match reports whether the selector matches h. An empty selector matches every hive. For any other
// selector, a hive whose labels cannot be decoded counts as a match, with corruptLabels set.
func (s selector) match(h *hive) (matched, corruptLabels bool) {
	switch {
	case len(s) > 0 && h.labels == nil:
		return false, false
	case len(s) > 0 && h.labels.unreadable:
		return true, true
	}
	return !slices.ContainsFunc(s, func(p string) bool { return !strings.Contains(h.labels.tokens, p) }), false
}

// List returns one page of the reply to declare.list: the declared hives that have all the given
// labels and whose names sort after the name in after. A page holds up to limit hives; a limit
// below 1 counts as 1.
func (c *Census) List(labels map[string]string, after string, limit int) wire.Hives {
	c.mu.Lock()
	defer c.mu.Unlock()
	all, sel := c.sortedHives(), newSelector(labels)
	from, found := slices.BinarySearchFunc(all, after, compareName)
	if found {
		from++
	}
	page := wire.Hives{Hives: make([]wire.HiveLine, 0, min(limit, len(all)-from))}
	for _, h := range all[from:] {
		matched, corruptLabels := sel.match(h)
		if !matched || h.revision == 0 {
			continue
		}
		if n := len(page.Hives); n >= max(limit, 1) {
			page.Next = page.Hives[n-1].Hive
			break
		}
		line := wire.HiveLine{Hive: h.name, Revision: h.revision, Agents: int(h.desired.count)}
		if corruptLabels || !h.desired.readable {
			line.Error = wire.CorruptRecord
		}
		page.Hives = append(page.Hives, line)
	}
	return page
}
