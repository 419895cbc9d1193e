package host

import (
	"testing"
	"time"

	"muster/internal/reserve"
	"muster/wire"
)

func TestTrimBound(t *testing.T) {
	relaxed, pressed := effortFor(reserve.Usage{Bytes: 2 << 20, Limit: 8 << 20}), effortFor(reserve.Usage{Bytes: 7 << 20, Limit: 8 << 20})
	revision := func(n uint64, previous string, isDeleted bool) wire.Revision {
		return wire.Revision{Revision: n, Marker: isDeleted, Header: map[string][]string{wire.HeaderCEPrevious: {previous}}}
	}
	const settled = 100
	for name, c := range map[string]struct {
		last             wire.Revision
		relaxed, pressed uint64
	}{
		"an idle key":                    {revision(90, "80", false), 79, 79},
		"a key that has just changed":    {revision(110, "80", false), 0, 79},
		"a busy key":                     {revision(120, "110", false), 0, settled},
		"a deleted key":                  {revision(90, "80", true), 79, 89},
		"a deletion without an event":    {revision(110, "80", true), 0, 79},
		"a key that was written by hand": {revision(90, "", false), 89, 89},
		"a forged predecessor":           {revision(90, "95", false), 89, 89},
		"a key that is gone":             {wire.Revision{}, 0, 0},
	} {
		if r, p := relaxed.trimBound(c.last, settled), pressed.trimBound(c.last, settled); r != c.relaxed || p != c.pressed {
			t.Errorf("%s: %d, and %d under pressure; want %d and %d", name, r, p, c.relaxed, c.pressed)
		}
	}
}

func TestHorizon(t *testing.T) {
	var h horizon
	for second, step := range []struct{ copied, era, want uint64 }{
		{10, 1, 0}, {20, 1, 0}, {30, 1, 10}, {40, 1, 20},
		{50, 2, 0}, {60, 2, 0}, {70, 2, 50}, // a new era
		{0, 2, 0}, {80, 2, 0}, {80, 2, 0}, {80, 2, 80}, // the copying was interrupted
	} {
		if got := h.advance(step.copied, [2]uint64{step.era}, time.Unix(int64(second), 0), 2*time.Second); got != step.want {
			t.Errorf("second %d: %d, want %d", second, got, step.want)
		}
	}
}
