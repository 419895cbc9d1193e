package pages

import (
	"strconv"
	"testing"
)

func TestCache_EvictsOnlyIdleEntries(t *testing.T) {
	c := NewCache(t.Context(), nil)
	open := c.Open(Route{Kind: hives})
	for i := range 3 * maxEntries {
		c.Open(Route{Kind: hives, Name: strconv.Itoa(i)}).Close()
	}
	if n := len(c.entries); n != maxEntries+1 {
		t.Errorf("%d entries, want %d idle ones and the open one", n, maxEntries)
	}
	if c.Open(Route{Kind: hives}) != open {
		t.Error("the open entry was evicted")
	}
}
