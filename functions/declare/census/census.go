// Package census is what a replica remembers of all hives: of each declaration, report and set of labels just enough to list the hive
// and to tell whether it is in sync. It is told of records and asked with a time; it reads neither buckets nor clocks.
//
// What it answers depends only on the last record of each key, not on the order in which they came. So replicas that have seen the same
// agree, and one continues the pages of another.
package census

import (
	"slices"
	"strings"
	"sync"

	"muster/wire"
)

// Census is safe for concurrent use. The zero value knows no hive.
type Census struct {
	mu      sync.Mutex
	byName  map[string]*hive
	sorted  []*hive // by name; some may be gone or not declared
	arrived []*hive // not among them yet
}

// hive is kept small: there may be hundreds of thousands.
type hive struct {
	name     string
	revision uint64 // of its declaration; 0 for none
	declared int64  // when, in Unix ns
	wanted   Declaration
	report   *report // nil for none
	labels   *labels // nil for none
}

type labels struct {
	pairs      string // each as pair makes it
	stored     int64
	unreadable bool
}

func pair(key, value string) string { return " " + key + "=" + value + " " }

func (h *hive) gone() bool { return h.revision == 0 && h.report == nil && h.labels == nil }

// change has f change what is known of a hive. Keys that are no names were stored by hand, and are no hives.
func (c *Census) change(name string, f func(*hive)) {
	if !wire.ValidName(name) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	h, known := c.byName[name]
	if !known {
		h = &hive{name: name}
	}
	f(h)
	switch {
	case h.gone():
		delete(c.byName, name)
	case !known:
		if c.byName == nil {
			c.byName = map[string]*hive{}
		}
		c.byName[name] = h
		if c.arrived = append(c.arrived, h); len(c.arrived) > len(c.sorted) { // so that those go that are gone, if nobody asks
			c.all()
		}
	}
}

// Declare takes the last revision of a hive's declaration, and what it says.
func (c *Census) Declare(r wire.Revision, d Declaration) {
	c.change(r.Key, func(h *hive) {
		h.revision, h.declared, h.wanted = r.Revision, r.Time.UnixNano(), d
		if r.Absent() {
			h.revision, h.wanted = 0, Declaration{}
		}
		if h.report != nil {
			h.report.judged = false
		}
	})
}

// Label takes the last revision of a hive's labels, and what it says.
func (c *Census) Label(r wire.Revision, all map[string]string, readable bool) {
	var l *labels
	if !r.Absent() {
		l = &labels{stored: r.Time.UnixNano(), unreadable: !readable}
		for key, value := range all {
			if wire.ValidName(key) && wire.ValidName(value) { // others cannot be asked for
				l.pairs += pair(key, value)
			}
		}
	}
	c.change(r.Key, func(h *hive) { h.labels = l })
}

// all lists the hives by name.
func (c *Census) all() []*hive {
	if len(c.arrived) == 0 {
		return c.sorted
	}
	slices.SortFunc(c.arrived, func(a, b *hive) int { return byName(a, b.name) })
	old, merged := c.sorted, make([]*hive, 0, len(c.sorted)+len(c.arrived))
	for _, h := range c.arrived {
		i, _ := slices.BinarySearchFunc(old, h.name, byName)
		merged, old = append(append(merged, old[:i]...), h), old[i:]
	}
	c.sorted, c.arrived = slices.DeleteFunc(append(merged, old...), (*hive).gone), nil
	return c.sorted
}

func byName(h *hive, name string) int { return strings.Compare(h.name, name) }

// selection is the pairs that a hive must have.
type selection []string

func selectionOf(labels map[string]string) (s selection) {
	for key, value := range labels {
		s = append(s, pair(key, value))
	}
	return s
}

// takes tells whether a hive is selected. One whose labels cannot be read may be, and is taken with doubt.
func (s selection) takes(h *hive) (taken, doubt bool) {
	switch {
	case len(s) > 0 && h.labels == nil:
		return false, false
	case len(s) > 0 && h.labels.unreadable:
		return true, true
	}
	return !slices.ContainsFunc(s, func(p string) bool { return !strings.Contains(h.labels.pairs, p) }), false
}

// List makes a page of declare.list, of at least one line.
func (c *Census) List(labels map[string]string, after string, limit int) wire.Hives {
	c.mu.Lock()
	defer c.mu.Unlock()
	all, selected := c.all(), selectionOf(labels)
	from, found := slices.BinarySearchFunc(all, after, byName)
	if found {
		from++
	}
	page := wire.Hives{Hives: make([]wire.HiveLine, 0, min(limit, len(all)-from))}
	for _, h := range all[from:] {
		taken, doubt := selected.takes(h)
		if !taken || h.revision == 0 {
			continue
		}
		if n := len(page.Hives); n >= max(limit, 1) {
			page.Next = page.Hives[n-1].Hive
			break
		}
		line := wire.HiveLine{Hive: h.name, Revision: h.revision, Agents: int(h.wanted.count)}
		if doubt || !h.wanted.readable {
			line.Error = wire.CorruptRecord
		}
		page.Hives = append(page.Hives, line)
	}
	return page
}
