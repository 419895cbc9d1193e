package share

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/internal/testing/property"
)

func TestAdmits_EachBacklogLeavesRoomForTheNext(t *testing.T) {
	const size = 200_000
	stream := fill{limit: 6_000_000} // of a store of 200 MB
	for i := range 100 {
		var held int64
		for stream.admits(held, size) {
			held += size
			stream.bytes += size
		}
		if held > stream.limit/4 || held == 0 && i < 10 {
			t.Errorf("queue %d holds %d bytes", i, held)
		}
	}
	if free := stream.limit - stream.bytes; free < stream.limit/8 {
		t.Errorf("%d bytes are left for the fleet", free)
	}
}

func TestBacklog_IsNeverTooLow(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		var estimate backlog
		var sizes []int64
		var held int64
		for range 50 {
			if len(sizes) == 0 || rapid.Bool().Draw(t, "publishes") {
				size := rapid.Int64Range(100, 256<<10).Draw(t, "size")
				estimate, sizes, held = estimate.plus(size), append(sizes, size), held+size
				continue
			}

			finished := rapid.IntRange(0, len(sizes)-1).Draw(t, "finished")
			held -= sizes[finished]
			sizes = append(sizes[:finished], sizes[finished+1:]...)
			others, messages := rapid.Int64Range(0, 9).Draw(t, "others"), int64(len(sizes))
			estimate = estimate.counted(messages, 100, fill{bytes: held + others<<16, messages: messages + others})
			if estimate.bytes < held {
				t.Fatalf("the queue holds %d bytes, and the estimate is %+v", held, estimate)
			}
		}
	})
}

func TestWindow_FollowsTheDiskAndNotTheNetwork(t *testing.T) {
	for _, c := range []struct {
		latency, sync time.Duration
		least, most   int
	}{
		{0, 0, maxWindow, maxWindow},
		{300 * time.Millisecond, 100 * time.Microsecond, maxWindow, maxWindow},
		{0, 10 * time.Millisecond, 10, 15},
		{0, 100 * time.Millisecond, minWindow, 6},
	} {
		w := window{size: 2 * minWindow}
		for range 30 {
			w = w.after(w.size, c.latency+time.Duration(w.size)*c.sync)
		}
		if w.size < c.least || w.size > c.most {
			t.Errorf("%+v: the window is %d", c, w.size)
		}
	}
}
