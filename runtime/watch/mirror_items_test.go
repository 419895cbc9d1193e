package watch

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/internal/testing/property"
	"muster/wire"
)

// Around the largeGroup threshold, reads return every update, and slices returned earlier never
// change.
func TestMirror_ReadsReturnEveryUpdate(t *testing.T) {
	t.Parallel()
	property.Check(t, func(t *rapid.T) {
		m := &Mirror[string]{parse: func([]byte) (string, error) { return "", nil }}
		model, revision := map[string]uint64{}, uint64(0)
		receive := func(key string, gone bool) {
			revision++
			m.apply(wire.Revision{Key: key, Revision: revision, Marker: gone}, 1, time.Time{}, true)
			if model[key] = revision; gone {
				delete(model, key)
			}
		}
		for i := range largeGroup - 2 {
			receive(fmt.Sprint("g.", i), false)
		}
		keys := rapid.SampledFrom([]string{"g.0a", "g.5a", "g.x", "g.y"})
		var read, was []Item[string]
		t.Repeat(map[string]func(*rapid.T){
			"stored":  func(t *rapid.T) { receive(keys.Draw(t, "key"), false) },
			"removed": func(t *rapid.T) { receive(keys.Draw(t, "key"), true) },
			"one": func(t *rapid.T) {
				key := keys.Draw(t, "key")
				if it, _ := m.Get(key); it.Revision != model[key] {
					t.Fatalf("revision %d, want %d", it.Revision, model[key])
				}
			},
			"all": func(t *rapid.T) {
				now := m.Group("g")
				if !slices.Equal(read, was) || !slices.EqualFunc(now, slices.Sorted(maps.Keys(model)), func(it Item[string], key string) bool {
					return it.Key == key && it.Revision == model[key]
				}) {
					t.Fatalf("read %v, want %v", now, model)
				}
				read, was = now, slices.Clone(now)
			},
		})
	})
}
