package kv

import "slices"

// removals accounts for the messages that a KV bucket's stream has removed, so that a cache of the
// bucket can tell harmless removals from others.
//
// A key whose history is full evicts its oldest revision with each write, which is harmless. Any
// other removal (a stream purge, expiry, a manual deletion) produces no message and may have
// removed a key's last revision, so the cache must be invalidated.
//
// Full keys are discovered on demand: after an unexplained removal, explain names recently written
// keys, and the caller queries their history length and calls markFull for the full ones. A key
// stops being full only through a rollup, which record sees, or an unexplained removal, which clears
// the whole set. A key that is wrongly listed as full therefore cannot hide a removal.
type removals struct {
	baseSeq     uint64              // removals up to this stream sequence are accounted for
	baseRemoved uint64              // total messages removed at baseSeq
	full        map[string]uint64   // keys whose history is full, and the stream sequence at which that was found
	evictions   []uint64            // ascending sequences above baseSeq of writes that evicted a revision
	written     map[string]struct{} // keys written since the last call of explain
}

// maxCandidates limits how many keys explain names for one unexplained removal.
const maxCandidates = 4

// newRemovals starts the accounting for a stream with the given message count and last sequence.
func newRemovals(messages, last uint64) *removals {
	return &removals{
		baseSeq: last, baseRemoved: totalRemoved(messages, last), full: map[string]uint64{}, written: map[string]struct{}{},
	}
}

// totalRemoved returns how many messages a stream has removed since it was created.
func totalRemoved(messages, last uint64) uint64 { return last - min(messages, last) }

// record notes a write. rollup means that the write removes all earlier revisions of its key.
func (r *removals) record(key string, seq uint64, rollup bool) {
	if rollup {
		delete(r.full, key)
		return
	}
	if since, ok := r.full[key]; ok && seq > since {
		r.evictions = append(r.evictions, seq)
	}
	r.written[key] = struct{}{}
}

// markFull notes that a key's history was full when the stream had the given message count and last
// sequence, restarts the accounting there, and returns true. Removals before that point are never
// checked, so the caller must then invalidate its cache. If last is older than baseSeq, markFull
// does nothing and returns false.
func (r *removals) markFull(key string, messages, last uint64) bool {
	if last < r.baseSeq {
		return false
	}
	r.full[key] = last
	r.rebase(messages, last)
	return true
}

// rebase restarts the accounting at the given message count and last sequence.
func (r *removals) rebase(messages, last uint64) {
	r.baseSeq, r.baseRemoved = last, totalRemoved(messages, last)
	r.evictions = slices.Delete(r.evictions, 0, r.evictionsUpTo(last))
}

// evictionsUpTo counts the recorded evictions with a sequence of at most last.
func (r *removals) evictionsUpTo(last uint64) int {
	n, _ := slices.BinarySearch(r.evictions, last+1)
	return n
}

// explain reports whether evictions from full keys account for every removal since baseSeq, given
// the stream's message count and last sequence, and restarts the accounting there. Every write up
// to last must have been passed to record. If ok is false, candidates lists keys whose history may
// be full.
func (r *removals) explain(messages, last uint64) (ok bool, candidates []string) {
	removed := totalRemoved(messages, last)
	if last < r.baseSeq { // newer stream info was already processed
		return removed <= r.baseRemoved, nil
	}
	if ok = removed == r.baseRemoved+uint64(r.evictionsUpTo(last)); !ok {
		clear(r.full) // any of them may have been purged
		for key := range r.written {
			if candidates = append(candidates, key); len(candidates) == maxCandidates {
				break
			}
		}
	}
	r.rebase(messages, last)
	clear(r.written)
	return ok, candidates
}
