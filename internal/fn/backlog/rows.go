package backlog

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"muster/internal/custom"
	"muster/wire"
)

// This file has the pure rules for the rows of waiting work.

// StalledAfter is how long work may wait while none of its row finishes. It exceeds an attempt at a fetch and
// the longest pause before a retry.
const StalledAfter = 2 * time.Minute

const (
	// maxDestinations limits the rows that name a destination. The others are added up by kind.
	maxDestinations   = 32
	otherDestinations = "(others)"
	maxCount          = 1 << 40 // keeps sums from overflowing
)

var pendingKinds = []string{wire.WaitingSends, wire.WaitingResults, wire.WaitingRequests, wire.WaitingFetches, wire.WaitingEffects, wire.WaitingDeadLetters}

// Kinds lists all kinds of waiting work, in the order of their rows.
var Kinds = slices.Concat(pendingKinds, []string{wire.WaitingTriggers, wire.WaitingJobs, wire.WaitingMessages, wire.WaitingOutbox, wire.WaitingTimers})

// rows holds at most one row for each kind and destination.
type rows []wire.WaitingWork

func (all rows) index(w wire.WaitingWork) int {
	return slices.IndexFunc(all, func(row wire.WaitingWork) bool { return row.Kind == w.Kind && row.To == w.To })
}

// add adds work to its row.
func (all *rows) add(w wire.WaitingWork) {
	if w.Count == 0 {
		return
	}
	if all.index(w) < 0 && w.To != "" && len(*all) >= maxDestinations {
		w.To = otherDestinations
	}

	i := all.index(w)
	if i < 0 {
		*all = append(*all, w)
		return
	}

	row := &(*all)[i]
	row.Count += w.Count
	row.Bytes += w.Bytes
	row.Cause = cmp.Or(row.Cause, w.Cause)
	if w.Since.Before(row.Since) {
		row.Since, row.Moved = w.Since, w.Moved
	}
}

func (all rows) count() (n uint64) {
	for _, row := range all {
		n += row.Count
	}
	return n
}

func (all rows) sort() {
	slices.SortFunc(all, func(a, b wire.WaitingWork) int {
		return cmp.Or(slices.Index(Kinds, a.Kind)-slices.Index(Kinds, b.Kind), strings.Compare(a.To, b.To))
	})
}

// sanitized returns what can be true of a row that a function has stored at the given time.
func sanitized(w wire.WaitingWork, stored time.Time) wire.WaitingWork {
	isPlausible := func(t time.Time) bool { return t.Unix() > 0 && !t.After(stored.Add(time.Second)) }

	clean := wire.WaitingWork{
		Kind: w.Kind, To: shortened(w.To, wire.KeyMax), Cause: shortened(w.Cause, custom.MaxText),
		Count: min(w.Count, maxCount), Bytes: min(max(w.Bytes, 0), maxCount), Since: stored.UTC(),
	}
	if isPlausible(w.Since) {
		clean.Since = w.Since.UTC()
	}
	if isPlausible(w.Moved) {
		clean.Moved = w.Moved.UTC()
	}
	return clean
}

func shortened(text string, bytes int) string {
	return strings.ToValidUTF8(wire.OneLine(text[:min(len(text), bytes)]), "")
}

// isStalled reports whether work is old and not moving. A long backlog that drains is not stalled.
func isStalled(w wire.WaitingWork, now time.Time) bool {
	return now.Sub(w.Since) > StalledAfter && now.Sub(w.Moved) > StalledAfter
}

// Totals returns the counts of [wire.FunctionStatus]: the work for the function's ops, and its calls.
func Totals(all []wire.WaitingWork) (triggers, effects uint64) {
	for _, w := range all {
		switch w.Kind {
		case wire.WaitingSends, wire.WaitingResults, wire.WaitingTriggers, wire.WaitingMessages:
			if w.To == "" {
				triggers += w.Count
			}
		case wire.WaitingFetches, wire.WaitingRequests, wire.WaitingEffects, wire.WaitingJobs:
			effects += w.Count
		}
	}
	return triggers, effects
}
