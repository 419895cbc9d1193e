package spec

import (
	"hash/maphash"
	"sync/atomic"
)

// Recent is a small, lock-free cache, for results that many requests need at about the same time.
// It is direct-mapped: each key hashes to one of 64 slots, and evicts any other key in that slot.
// The zero value is an empty cache. It is safe for concurrent use.
type Recent[V any] struct {
	slots [64]atomic.Pointer[recentEntry[V]]
}

type recentEntry[V any] struct {
	key   string
	value V
}

var recentSeed = maphash.MakeSeed()

// Get returns the cached value of key, if any. All callers share the value, so they must not modify
// anything that it points to.
func (r *Recent[V]) Get(key []byte) (value V, ok bool) {
	v := r.slots[maphash.Bytes(recentSeed, key)%uint64(len(r.slots))].Load()
	if v == nil || v.key != string(key) {
		return value, false
	}
	return v.value, true
}

// Put caches value under a copy of key.
func (r *Recent[V]) Put(key []byte, value V) {
	r.slots[maphash.Bytes(recentSeed, key)%uint64(len(r.slots))].Store(&recentEntry[V]{string(key), value})
}
