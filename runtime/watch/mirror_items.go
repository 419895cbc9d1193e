package watch

import (
	"slices"
	"strings"
	"time"

	"muster/wire"
)

// This file stores the contents of a Mirror. Each key is an Item. Keys that share their first
// dot-separated token form a group, which is a sorted, copy-on-write slice, so that readers
// normally need no lock. m.merged returns that slice.
//
// A revision with Marker set is a delete marker, and yields an Item with Gone set.

// apply processes one revision that was received in the given round. stored is when the revision
// was written, on the local clock.
//
// live is false while the round's snapshot is loading. Snapshot revisions may come from a server
// that lags behind, so they are only staged. Once the consumer has caught up with the stream's
// leader, the snapshot is authoritative: commitStaged then replaces the mirror's items with the
// staged ones, even with those that have a lower revision.
func (m *Mirror[T]) apply(r wire.Revision, round uint64, stored time.Time, live bool) {
	for name := range strings.SplitSeq(r.Key, ".") {
		if !wire.ValidName(name) { // an internal key, or one written by hand: it goes to onInternal, not into a group
			switch {
			case m.onInternal == nil:
			case live:
				m.onInternal(r, stored)
			default:
				m.stagedInternal = append(m.stagedInternal, func() { m.onInternal(r, stored) })
			}
			return
		}
	}
	group := groupOf(r.Key)
	if m.refresh(group, r, round, stored) {
		delete(m.staged, r.Key)
		return
	}
	it := Item[T]{Key: r.Key, Revision: r.Revision, Stored: stored, Gone: r.Marker, round: round, live: live, serverTime: r.Time}
	if !r.Marker {
		it.Value, it.Err = m.parse(r.Value)
	}
	switch {
	case !live:
		m.staged[r.Key] = it
	case it.Gone:
		m.put(group, it)
	default:
		m.mu.Lock()
		m.set(group, it)
		m.mu.Unlock()
		if m.onChange != nil {
			m.onChange(group)
		}
	}
}

// groupOf returns the name of a key's group: its first dot-separated token.
func groupOf(key string) string {
	group, _, _ := strings.Cut(key, ".")
	return group
}

// commitStaged applies the revisions that were staged while the snapshot was loading.
func (m *Mirror[T]) commitStaged() {
	for _, call := range m.stagedInternal {
		call()
	}
	m.stagedInternal = nil
	groups := map[string][]Item[T]{}
	for key, it := range m.staged {
		groups[groupOf(key)] = append(groups[groupOf(key)], it)
	}
	clear(m.staged)
	for group, updates := range groups {
		m.put(group, updates...)
	}
}

// put inserts, replaces or removes items of one group. An update marked Gone removes its key,
// unless the group retains deleted keys.
func (m *Mirror[T]) put(group string, updates ...Item[T]) {
	keep := slices.ContainsFunc(updates, func(i Item[T]) bool { return i.Gone }) && m.keepsDeleted(group)
	m.update(group, func(items []Item[T]) []Item[T] {
		items, changed := slices.Clone(items), false
		for _, it := range updates {
			i, found := slices.BinarySearchFunc(items, it.Key, byKey)
			switch {
			case !found && it.Gone:
				continue
			case !found:
				items = slices.Insert(items, i, it)
			case it.Gone && !keep:
				items = slices.Delete(items, i, i+1)
			default:
				if it.Gone { // a retained key keeps its last value and its age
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

// refresh reports whether the mirror already holds revision r, and if so marks the item as seen in
// this round. An item that was received live keeps its Stored time. Any other item takes the
// earlier of its Stored time and stored, both estimates, so that rereading the bucket never makes
// an item look newer.
func (m *Mirror[T]) refresh(group string, r wire.Revision, round uint64, stored time.Time) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	it, found := m.lookup(group, r.Key)
	if !found || it.Gone || r.Marker || it.Revision != r.Revision || !it.serverTime.Equal(r.Time) {
		return false
	}
	it.round = round
	if !it.live { // a live time is exact; an estimate depends on the server's clock, which may be wrong
		it.Stored = earlier(it.Stored, stored)
	}
	m.set(group, it)
	return true
}

// largeGroup is the size from which a group is no longer copied on every update. Updates to a large
// group are collected in Mirror.unmerged and merged when the group is next read.
const largeGroup = 128

// lookup returns the current item for a key, including unmerged updates. m.mu must be held.
func (m *Mirror[T]) lookup(group, key string) (it Item[T], found bool) {
	if it, found = m.unmerged[group][key]; found {
		return it, true
	}
	items := m.merged(group)
	if i, found := slices.BinarySearchFunc(items, key, byKey); found {
		return items[i], true
	}
	return it, false
}

// set inserts or replaces an item that is not marked Gone. m.mu must be held.
func (m *Mirror[T]) set(group string, it Item[T]) {
	if items := m.merged(group); len(items) < largeGroup {
		m.groups.Store(group, upsert(slices.Clone(items), it))
		return
	}
	if m.unmerged == nil {
		m.unmerged = map[string]map[string]Item[T]{}
	}
	if m.unmerged[group] == nil {
		m.unmerged[group] = map[string]Item[T]{}
	}
	m.unmerged[group][it.Key] = it
	m.hasUnmerged.Store(true)
}

// merge applies a group's unmerged updates. m.mu must be held.
func (m *Mirror[T]) merge(group string) {
	updates := m.unmerged[group]
	if updates == nil {
		return
	}
	items := slices.Clone(m.merged(group))
	for _, it := range updates {
		items = upsert(items, it)
	}
	m.groups.Store(group, items)
	delete(m.unmerged, group)
	m.hasUnmerged.Store(len(m.unmerged) > 0)
}

// upsert inserts or replaces an item in a sorted slice, which it modifies in place.
func upsert[T any](items []Item[T], it Item[T]) []Item[T] {
	i, found := slices.BinarySearchFunc(items, it.Key, byKey)
	if !found {
		return slices.Insert(items, i, it)
	}
	items[i] = it
	return items
}

// update replaces a group's items with the result of f and calls onChange. f must not modify its
// argument. f returns an empty slice to delete the group, or nil to leave it unchanged, in which
// case onChange is not called.
func (m *Mirror[T]) update(group string, f func([]Item[T]) []Item[T]) {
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
	if m.onChange != nil {
		m.onChange(group)
	}
}
