package lanes

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/internal/testing/property"
)

var epoch = time.Unix(1e9, 0)

// machine runs turns on one CPU, and stores them in batches that each take one write's time. Like a trigger, a
// turn that takes more than 4 s stores nothing.
type machine struct {
	queue          *Queue[int]
	handler, write time.Duration
	now, cpuFreeAt time.Time
	running        []runningTurn
	sharedCores    int // 0 if no other function has callers
}

type runningTurn struct {
	*Turn[int]
	began, ends time.Time
}

func newMachine(handler, write time.Duration, items, keys int) *machine {
	m := &machine{queue: NewQueue[int](Records), handler: handler, write: write, now: epoch}
	for i := range items {
		m.queue.Add(strconv.Itoa(i%keys), &Item[int]{Value: i}, time.Time{})
	}
	return m
}

// next returns a turn that begins before any running one ends, or nil.
func (m *machine) next() *Turn[int] {
	for m.sharedCores > 0 {
		until := m.queue.RestUntil(m.sharedCores, m.now)
		if until.IsZero() {
			break
		}
		if len(m.running) > 0 && m.running[0].ends.Before(until) {
			return nil
		}
		m.now = until
	}
	return m.queue.Next(m.now)
}

// step ends one turn, and returns the number of items that it has finished.
func (m *machine) step() int {
	for turn := m.next(); turn != nil; turn = m.next() {
		if m.cpuFreeAt.Before(m.now) {
			m.cpuFreeAt = m.now
		}
		m.cpuFreeAt = m.cpuFreeAt.Add(time.Duration(len(turn.Items)) * m.handler)
		m.running = append(m.running, runningTurn{turn, m.now, m.cpuFreeAt.Truncate(m.write).Add(2 * m.write)})
	}

	turn := m.running[0]
	m.running, m.now = m.running[1:], turn.ends
	var result Result
	if turn.ends.Sub(turn.began) <= 4*time.Second {
		result.Finished = len(turn.Items)
	}
	if m.write > time.Millisecond {
		result.Handlers = time.Duration(result.Finished) * m.handler
	}
	m.queue.Done(turn.Turn, result, m.now)
	return result.Finished
}

func TestBacklogDrainsAtHalfThePossibleRateOrMore(t *testing.T) {
	for _, handler := range []time.Duration{4 * time.Millisecond, 18 * time.Millisecond, 300 * time.Millisecond, time.Second} {
		for _, write := range []time.Duration{time.Millisecond, 60 * time.Millisecond} {
			for _, seconds := range []time.Duration{10, 100} {
				items := int(seconds * time.Second / handler)
				for _, keys := range []int{1, 10, 1000, items} {
					m := newMachine(handler, write, items, keys)
					for m.queue.Len() > 0 && m.now.Sub(epoch) < 2*seconds*time.Second {
						m.step()
					}
					if left := m.queue.Len(); left > 0 {
						t.Errorf("handler %v, write %v, %d keys: %d of %d items are left", handler, write, keys, left, items)
					}
				}
			}
		}
	}
}

func TestBusyLaneDelaysAnotherByOneTurn(t *testing.T) {
	m := newMachine(18*time.Millisecond, time.Millisecond, 10_000, 1)
	for range 20 {
		m.step()
	}

	added := m.now
	m.queue.Add("quiet", &Item[int]{}, time.Time{})
	for m.queue.Has("quiet") {
		m.step()
	}
	if waited := m.now.Sub(added); waited > time.Second {
		t.Errorf("it has waited for %v", waited)
	}
}

func TestTurnsThatNeverEndStopNoOthers(t *testing.T) {
	q := newMachine(0, 0, 20, 20).queue
	for now, begun := epoch, 0; begun < 20; {
		if q.Next(now) != nil {
			begun++
			continue
		}
		if !q.WakeAt().After(now) {
			t.Fatalf("only %d turns begin", begun)
		}
		now = q.WakeAt()
	}
}

func TestFailingBacklogIsRetriedSlowlyAndRecoversAtOnce(t *testing.T) {
	const items = 20_000
	q := NewQueue[int](Limits{Turns: 128, Batch: 1})
	for range items {
		q.Add("", &Item[int]{}, time.Time{})
	}

	now := epoch
	run := func(d time.Duration, result Result) (attempts int) {
		for end := now.Add(d); q.Len() > 0 && now.Before(end); {
			turn := q.Next(now)
			if turn == nil {
				now = q.WakeAt()
				continue
			}
			q.Done(turn, result, now)
			attempts++
		}
		return attempts
	}

	if retries := run(100*time.Second, Result{Failed: true}) - items; retries < 4000 || retries > 6000 {
		t.Errorf("%d retries in 100 s", retries)
	}
	if finished := run(3*time.Second, Result{Finished: 1}); finished != items {
		t.Errorf("%d items have finished after the recovery", finished)
	}
}

func TestOrderedItemsFinishAfterTheEarlierOnesOfTheirSender(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		q, now := NewQueue[int](Records), epoch
		unfinished := map[string][]int{}
		hasFailed := false

		for added := 0; added < 60 || q.Len() > 0; {
			for n := rapid.IntRange(1, 8).Draw(t, "arrivals"); n > 0 && added < 60; n-- {
				item := &Item[int]{Value: added, Sender: rapid.SampledFrom([]string{"a", "b"}).Draw(t, "sender"), Ordered: rapid.Bool().Draw(t, "ordered")}
				unfinished[item.Sender] = append(unfinished[item.Sender], added)
				q.Add("lane", item, time.Time{})
				added++
			}

			turn := q.Next(now)
			if turn == nil {
				now = q.WakeAt()
				if now.IsZero() {
					t.Fatalf("%v wait for nothing", unfinished)
				}
				continue
			}

			left := rapid.IntRange(0, len(turn.Items)).Draw(t, "left")
			result := Result{Finished: len(turn.Items) - left, Failed: left > 0 && rapid.Bool().Draw(t, "failed")}
			for _, item := range turn.Items[:result.Finished] {
				i := slices.Index(unfinished[item.Sender], item.Value)
				if i < 0 || i > 0 && (item.Ordered || !hasFailed) {
					t.Fatalf("%+v finishes while %v are unfinished", item, unfinished)
				}
				unfinished[item.Sender] = slices.Delete(unfinished[item.Sender], i, i+1)
			}

			hasFailed = hasFailed || result.Failed
			now = now.Add(100 * time.Millisecond)
			q.Done(turn, result, now)
			if rapid.Bool().Draw(t, "expedite") {
				q.Expedite(func(value int) bool { return value%3 == 0 })
			}
		}

		if len(unfinished["a"])+len(unfinished["b"]) > 0 || q.Has("lane") {
			t.Fatalf("the queue is empty, but %v are unfinished", unfinished)
		}
	})
}

func TestBacklogRestsForItsShareOfTheTime(t *testing.T) {
	for cores, want := range map[int]float64{1: 0.5, 2: 0.5, 10: 0.9} {
		for _, handler := range []time.Duration{time.Millisecond, 18 * time.Millisecond} {
			for _, keys := range []int{10, 50_000} {
				m := newMachine(handler, 2*time.Millisecond, 50_000, keys)
				m.sharedCores = cores

				finished := 0
				for m.now.Sub(epoch) < 40*time.Second {
					finished += m.step()
				}
				if got := float64(finished) * handler.Seconds() / 40; got < want-0.05 || got > want+0.11 {
					t.Errorf("%d cores, handler %v, %d keys: it works for %.2f of the time", cores, handler, keys, got)
				}
			}
		}
	}
}

func TestOnlyRecentCallersOfOtherFunctionsCount(t *testing.T) {
	var n neighbours
	n.note("earlier", epoch.Add(-time.Second))
	n.note("busy", epoch)
	if n.haveCallers("busy", epoch) {
		t.Error("an old request or the function's own counts")
	}

	for _, function := range []string{"other", "busy", "busy"} {
		n.note(function, epoch)
	}
	if !n.haveCallers("busy", epoch) {
		t.Error("the function's own requests hide another's")
	}
}
