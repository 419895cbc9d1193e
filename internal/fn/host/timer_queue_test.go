package host

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"
)

func TestTimerQueueAgreesWithAMap(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	var q timerQueue
	model := map[string]int64{}
	for now := range int64(20_000) {
		switch key := strconv.Itoa(random.IntN(50)); random.IntN(3) {
		case 0:
			model[key] = now + random.Int64N(200)
			q.put(&waiting{key: key, due: model[key]})
		case 1:
			delete(model, key)
			q.remove(key)
		default:
			earliest := slices.Min(append(slices.Collect(maps.Values(model)), now+10))
			w, wait := q.popDue(time.UnixMilli(now), 10*time.Millisecond)
			if wait.Milliseconds() != max(earliest-now, 0) || (w != nil) != (earliest <= now) || w != nil && model[w.key] != earliest {
				t.Fatalf("at %d: got %+v and a wait of %v; the earliest is due at %d", now, w, wait, earliest)
			} else if w != nil {
				delete(model, w.key)
			}
		}
	}
}
