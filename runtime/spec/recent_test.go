package spec

import (
	"strconv"
	"sync"
	"testing"
)

func TestRecent_ReturnsOnlyTheKeysLatestValue(t *testing.T) {
	var r Recent[int]
	if v, ok := r.Get([]byte("a")); ok {
		t.Errorf("the empty cache returned %d", v)
	}
	r.Put([]byte("a"), 1)
	r.Put([]byte("a"), 2)
	if v, ok := r.Get([]byte("a")); !ok || v != 2 {
		t.Errorf("%d, %t, want 2", v, ok)
	}
	// With far more keys than slots, Get must never return another key's value.
	for i := range 10_000 {
		r.Put([]byte(strconv.Itoa(i)), i)
	}
	found := 0
	for i := range 10_000 {
		v, ok := r.Get([]byte(strconv.Itoa(i)))
		if ok && v != i {
			t.Fatalf("got %d for the key %d", v, i)
		}
		if ok {
			found++
		}
	}
	if found == 0 || found > len(r.slots) {
		t.Errorf("%d found of %d slots", found, len(r.slots))
	}
}

func TestRecent_ConcurrentUse(t *testing.T) {
	var r Recent[string]
	var all sync.WaitGroup
	for w := range 8 {
		all.Go(func() {
			for i := range 2000 {
				key := strconv.Itoa((i + w) % 200)
				if v, ok := r.Get([]byte(key)); ok && v != key {
					t.Errorf("got %s for the key %s", v, key)
				}
				r.Put([]byte(key), key)
			}
		})
	}
	all.Wait()
}
