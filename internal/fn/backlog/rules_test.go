package backlog

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-json-experiment/json"
	"pgregory.net/rapid"

	"muster/internal/custom"
	"muster/internal/testing/property"
	"muster/wire"
)

var now = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

func timer(revision int, key string, dueIn time.Duration) wire.Revision {
	value := fmt.Appendf(nil, `{"due":%q}`, now.Add(dueIn).Format(time.RFC3339))
	return wire.Revision{Key: custom.TimerPrefix + key, Revision: uint64(revision), Value: value}
}

func TestTimerPlan_PurgesExactlyTheDueTimers(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		keys := rapid.SliceOfDistinct(rapid.StringMatching(`[abc*]\.(x|y|z|_compact)`), rapid.ID).Draw(t, "keys")
		plan, mustGo := newTimerPlan(now), make([]bool, len(keys))
		for i, key := range keys {
			dueIn := rapid.SampledFrom([]time.Duration{-time.Hour, 0, time.Hour}).Draw(t, "due")
			plan.add(timer(i+1, key, dueIn))
			mustGo[i] = dueIn <= 0 && !strings.ContainsAny(key, "_*")
		}

		for i, key := range keys {
			goes := slices.ContainsFunc(plan.purges(), func(p timerPurge) bool {
				return uint64(i+1) <= p.through && wire.Within(custom.TimerPrefix+key, p.filter)
			})
			if goes != mustGo[i] {
				t.Fatalf("%s is purged: %v, by %v", key, goes, plan.purges())
			}
		}
	})
}

func TestTimerPlan_NeedsFewPurges(t *testing.T) {
	plan := newTimerPlan(now)
	plan.add(timer(1, "k0.expire", time.Hour))
	for i := range 500 {
		plan.add(timer(2*i+2, fmt.Sprintf("k%d.again", i), 0))
		plan.add(timer(2*i+3, fmt.Sprintf("hot.t%d", i), 0))
	}

	want := []timerPurge{{"_timer.*.again", 1000, 500}, {"_timer.hot.*", 1001, 500}}
	if got := plan.purges(); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestDecodeLease_BoundsWhatAFunctionWrote(t *testing.T) {
	lease := custom.Lease{Holder: "a", Waiting: []wire.WaitingWork{{Kind: "invented", Count: 1}, {Kind: wire.WaitingTriggers, Count: 1}}}
	for i := range 200 {
		text := fmt.Sprint(i, "\x1b[2J\n", strings.Repeat("é", 1000))
		future := now.Add(time.Hour)
		lease.Waiting = append(lease.Waiting, wire.WaitingWork{Kind: wire.WaitingFetches, To: text, Cause: text, Count: math.MaxUint64, Bytes: -1, Since: future, Moved: future})
	}
	value, err := json.Marshal(lease)
	if err != nil {
		t.Fatal(err)
	}

	all, _, isHeld := decodeLease(wire.Revision{Value: value, Time: now}, now.Add(custom.LeaseTime))
	if isHeld || len(all) != maxDestinations+1 || all.count() != 200*maxCount {
		t.Errorf("held: %v; %d rows count %d", isHeld, len(all), all.count())
	}
	for _, w := range all {
		if strings.ContainsAny(w.To+w.Cause, "\x1b\n") || w.Bytes != 0 || !w.Since.Equal(now) || !w.Moved.IsZero() {
			t.Fatalf("%+v", w)
		}
	}
	if reply, err := json.Marshal(all); err != nil || len(reply) > 40_000 {
		t.Errorf("%d bytes, %v", len(reply), err)
	}
}

func TestIsStalled(t *testing.T) {
	old, recent := now.Add(-time.Hour), now.Add(-time.Minute)
	for w, want := range map[wire.WaitingWork]bool{
		{Since: old}: true, {Since: old, Moved: old}: true, {Since: old, Moved: recent}: false, {Since: recent, Moved: old}: false,
	} {
		if isStalled(w, now) != want {
			t.Errorf("%+v: want %v", w, want)
		}
	}
}
