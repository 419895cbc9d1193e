package watch

import (
	"slices"
	"strings"
	"time"

	"muster/wire"
)

// This file is what a mirror keeps: how revisions become items, in groups that are read without waiting.

// take takes one revision. Until a round is whole what it brings is kept apart: it may be of a server that lags behind. Then it
// is what the bucket holds, whatever was heard before.
func (m *Mirror[T]) take(r wire.Revision, round uint64, stored time.Time, live bool) {
	for name := range strings.SplitSeq(r.Key, ".") {
		if !wire.ValidName(name) { // none that callers give: ours, or put by hand
			switch {
			case m.own == nil:
			case live:
				m.own(r, stored)
			default:
				m.owned = append(m.owned, func() { m.own(r, stored) })
			}
			return
		}
	}
	group := groupOf(r.Key)
	if m.again(group, r, round, stored) {
		delete(m.arriving, r.Key)
		return
	}
	it := Item[T]{Key: r.Key, Revision: r.Revision, Stored: stored, Gone: r.Marker, round: round, live: live, arrived: r.Time}
	if !r.Marker {
		it.Value, it.Err = m.parse(r.Value)
	}
	switch {
	case !live:
		m.arriving[r.Key] = it
	case it.Gone:
		m.put(group, it)
	default:
		m.mu.Lock()
		m.set(group, it)
		m.mu.Unlock()
		if m.heard != nil {
			m.heard(group)
		}
	}
}

func groupOf(key string) string {
	group, _, _ := strings.Cut(key, ".")
	return group
}

// arrive puts in place what a round has heard until it became whole.
func (m *Mirror[T]) arrive() {
	for _, own := range m.owned {
		own()
	}
	m.owned = nil
	groups := map[string][]Item[T]{}
	for key, it := range m.arriving {
		groups[groupOf(key)] = append(groups[groupOf(key)], it)
	}
	clear(m.arriving)
	for group, news := range groups {
		m.put(group, news...)
	}
}

// put puts items of a group in the place of those that were there.
func (m *Mirror[T]) put(group string, news ...Item[T]) {
	keep := slices.ContainsFunc(news, func(i Item[T]) bool { return i.Gone }) && m.keeps(group)
	m.change(group, func(items []Item[T]) []Item[T] {
		items, changed := slices.Clone(items), false
		for _, it := range news {
			i, found := slices.BinarySearchFunc(items, it.Key, byKey)
			switch {
			case !found && it.Gone:
				continue
			case !found:
				items = slices.Insert(items, i, it)
			case it.Gone && !keep:
				items = slices.Delete(items, i, i+1)
			default:
				if it.Gone { // what was there, and when: its age goes on
					it.Value, it.Err, it.Stored = items[i].Value, items[i].Err, items[i].Stored
				}
				items[i] = it
			}
			changed = true
		}
		if !changed {
			return nil
		}
		return items
	})
}

func byKey[T any](i Item[T], key string) int { return strings.Compare(i.Key, key) }

// again takes a revision that is known already, which is no news. It was stored when it was heard live, or else at the earlier
// of the times that are known of it, so that looking again makes nothing younger.
func (m *Mirror[T]) again(group string, r wire.Revision, round uint64, stored time.Time) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	it, found := m.item(group, r.Key)
	if !found || it.Gone || r.Marker || it.Revision != r.Revision || !it.arrived.Equal(r.Time) {
		return false
	}
	it.round = round
	if !it.live { // else a server whose clock is wrong would make it old
		it.Stored = earlier(it.Stored, stored)
	}
	m.set(group, it)
	return true
}

// largeGroup is from how many keys on a group is copied when it is read, and not whenever one of them is heard.
const largeGroup = 128

// item, set and merge are called with the lock held.
func (m *Mirror[T]) item(group, key string) (it Item[T], found bool) {
	if it, found = m.aside[group][key]; found {
		return it, true
	}
	items := m.merged(group)
	if i, found := slices.BinarySearchFunc(items, key, byKey); found {
		return items[i], true
	}
	return it, false
}

// set keeps an item that is not gone.
func (m *Mirror[T]) set(group string, it Item[T]) {
	if items := m.merged(group); len(items) < largeGroup {
		m.groups.Store(group, with(slices.Clone(items), it))
		return
	}
	if m.aside == nil {
		m.aside = map[string]map[string]Item[T]{}
	}
	if m.aside[group] == nil {
		m.aside[group] = map[string]Item[T]{}
	}
	m.aside[group][it.Key] = it
	m.anyAside.Store(true)
}

// merge brings into a group what was put aside for it.
func (m *Mirror[T]) merge(group string) {
	news := m.aside[group]
	if news == nil {
		return
	}
	items := slices.Clone(m.merged(group))
	for _, it := range news {
		items = with(items, it)
	}
	m.groups.Store(group, items)
	delete(m.aside, group)
	m.anyAside.Store(len(m.aside) > 0)
}

func with[T any](items []Item[T], it Item[T]) []Item[T] {
	i, found := slices.BinarySearchFunc(items, it.Key, byKey)
	if !found {
		return slices.Insert(items, i, it)
	}
	items[i] = it
	return items
}

// change replaces a group's items by what f makes of them; nil when nothing changes.
func (m *Mirror[T]) change(group string, f func([]Item[T]) []Item[T]) {
	m.mu.Lock()
	m.merge(group)
	items := f(m.merged(group))
	switch {
	case items == nil:
		m.mu.Unlock()
		return
	case len(items) == 0:
		m.groups.Delete(group)
	default:
		m.groups.Store(group, items)
	}
	m.mu.Unlock()
	if m.heard != nil {
		m.heard(group)
	}
}
