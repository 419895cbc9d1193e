package backlog

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"muster/internal/custom"
	"muster/wire"
)

// This file plans how to delete the due timers, and no others, with few purges. A purge removes all that match
// a filter up to a revision, so a filter is of use only until the first timer that must stay.

// plainKey matches the keys that Muster writes. One that was written by hand may be a wildcard.
var plainKey = regexp.MustCompile(`^[\w=/-]+(\.[\w=/-]+){2}$`)

// timerPurge removes a number of due timers.
type timerPurge struct {
	filter  string
	through uint64
	timers  uint64
}

// timerPlan must see the revisions of all timers, in order.
type timerPlan struct {
	now     time.Time
	keptAt  map[string]uint64 // for each filter, the first revision that must stay
	covered map[string]int    // for each filter, the due timers before that
	due     []dueTimer
}

type dueTimer struct {
	key      string
	revision uint64
}

func newTimerPlan(now time.Time) *timerPlan {
	return &timerPlan{now: now, keptAt: map[string]uint64{}, covered: map[string]int{}}
}

// filtersOf returns the wildcards that match a timer.
func filtersOf(key string) [3]string {
	token, name, _ := strings.Cut(strings.TrimPrefix(key, custom.TimerPrefix), ".")
	return [...]string{custom.TimerKeys, custom.TimerPrefix + "*." + name, custom.TimerPrefix + token + ".*"}
}

func (p *timerPlan) add(r wire.Revision) {
	if len(r.Value) == 0 {
		return
	}

	isDue := custom.TimerChangeOf(r).Due <= p.now.UnixMilli() && !custom.IsInternalTimer(r.Key) && plainKey.MatchString(r.Key)
	if isDue {
		p.due = append(p.due, dueTimer{r.Key, r.Revision})
	}

	for _, filter := range filtersOf(r.Key) {
		switch {
		case p.keptAt[filter] != 0:
		case isDue:
			p.covered[filter]++
		default:
			p.keptAt[filter] = r.Revision
		}
	}
}

// purges returns the plan, with the largest purge first.
func (p *timerPlan) purges() []timerPurge {
	byFilter := map[string]timerPurge{}
	for _, t := range p.due {
		best, most := t.key, 1
		for _, filter := range filtersOf(t.key) {
			isSafe := p.keptAt[filter] == 0 || t.revision < p.keptAt[filter]
			if isSafe && p.covered[filter] > most {
				best, most = filter, p.covered[filter]
			}
		}
		byFilter[best] = timerPurge{best, t.revision, byFilter[best].timers + 1}
	}

	return slices.SortedFunc(maps.Values(byFilter), func(a, b timerPurge) int {
		return cmp.Or(cmp.Compare(b.timers, a.timers), cmp.Compare(a.through, b.through))
	})
}
