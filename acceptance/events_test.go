package acceptance

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/natstest"
	"muster/wire"
)

// eventWatcher consumes the events stream and checks that each key's events have no gaps. An
// event out of order must be a repeat that a reader can skip by its id.
type eventWatcher struct {
	t         testing.TB
	mu        sync.Mutex
	last      map[string]string // revision of each key's last event
	lastEvent map[string]jetstream.Msg
	seen      map[[2]string]bool // the revision and id of each event
	count     map[string]int
	changes   map[string]int // number of requests that each key's events represent
	repeated  map[string]int // number of duplicate events
	withIDs   int            // events with a message id; see TestEventsSurviveTheReturnOfTheirLeader
	gaps      []string
	markers   int
}

func watchEvents(t testing.TB, url string) *eventWatcher {
	t.Helper()
	js, err := jetstream.New(natstest.Connect(t, url))
	if err != nil {
		t.Fatal(err)
	}
	e := &eventWatcher{
		t: t, seen: map[[2]string]bool{}, last: map[string]string{}, lastEvent: map[string]jetstream.Msg{},
		count: map[string]int{}, changes: map[string]int{}, repeated: map[string]int{},
	}
	// A cluster can drop a request for a consumer of a stream that it has just created.
	var c jetstream.Consumer
	natstest.Eventually(t, time.Minute, "a consumer of the events exists", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		if c, err = js.OrderedConsumer(ctx, "MUSTER_EVENTS", jetstream.OrderedConsumerConfig{}); err != nil {
			t.Log("create a consumer of the events:", err)
		}
		return err == nil
	})
	run, err := c.Consume(e.onEvent)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(run.Stop)
	return e
}

func (e *eventWatcher) onEvent(m jetstream.Msg) {
	e.mu.Lock()
	defer e.mu.Unlock()
	subject, h := m.Subject(), m.Headers()
	e.count[subject]++
	if h.Get("Nats-Msg-Id") != "" {
		e.withIDs++
	}
	// The server sets the origin, which starts with the message's source stream and sequence.
	var stream, revision string
	if _, err := fmt.Sscanf(h.Get("Nats-Stream-Source"), "%s %s", &stream, &revision); err != nil {
		e.gaps = append(e.gaps, "no origin: "+h.Get("Nats-Stream-Source"))
	}
	now, _ := strconv.ParseUint(revision, 10, 64)
	if before, _ := strconv.ParseUint(e.last[subject], 10, 64); now <= before && now > 0 {
		if e.repeated[subject]++; !e.seen[[2]string{revision, h.Get("ce-id")}] {
			e.gaps = append(e.gaps, fmt.Sprintf("%s: revision %s follows %d, and is no repeat; %s", subject, revision, before, describeEvent(m)))
		}
		return
	}
	e.seen[[2]string{revision, h.Get("ce-id")}] = true
	if n, err := strconv.Atoi(h.Get("ce-changes")); err == nil {
		e.changes[subject] += n
	} else {
		e.changes[subject]++
	}
	if previous, known := h.Get("ce-previous"), e.last[subject]; previous == "" {
		e.markers++
	} else if known != "" && previous != known {
		e.gaps = append(e.gaps, fmt.Sprintf("%s: revision %s follows %s, but the last event was %s; %s, and %s",
			subject, revision, previous, known, describeEvent(e.lastEvent[subject]), describeEvent(m)))
	}
	e.last[subject], e.lastEvent[subject] = revision, m
}

// describeEvent tells during which fault an event was written, and when it was copied.
func describeEvent(m jetstream.Msg) string {
	meta, err := m.Metadata()
	if err != nil {
		return err.Error()
	}
	return fmt.Sprintf("event %d was written at %s and copied at %s", meta.Sequence.Stream, m.Headers().Get("ce-time"), meta.Timestamp.UTC().Format(time.RFC3339Nano))
}

// waitRevision waits for the event of a revision, and fails the test if any event was skipped.
func (e *eventWatcher) waitRevision(subject string, revision uint64) {
	e.t.Helper()
	natstest.Eventually(e.t, startLimit, fmt.Sprintf("the event of %s at revision %d", subject, revision), func() bool {
		e.mu.Lock()
		defer e.mu.Unlock()
		return e.last[subject] == strconv.FormatUint(revision, 10)
	})
	e.mu.Lock()
	defer e.mu.Unlock()
	for i, gap := range e.gaps {
		if i == 5 {
			e.t.Errorf("and %d more", len(e.gaps)-i)
			break
		}
		e.t.Error(gap)
	}
}

// uniqueCount returns the number of events on a subject, without duplicates.
func (e *eventWatcher) uniqueCount(subject string) int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.count[subject] - e.repeated[subject]
}

// changeCount returns the number of requests that the events on a subject represent.
func (e *eventWatcher) changeCount(subject string) int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.changes[subject]
}

// A removal by Muster produces a CloudEvent that names its cause, in addition to NATS's marker.
func TestEventOfARackThatIsReset(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		serveProcess(t, s.URL(), "join")
		b := newTriggerClient(t, s.URL())
		mustRequest(t, b.nc, "muster.join.start.r1", joinBody("172.20.15.22", serials(3)...)).mustDecode(t, &wire.JoinStarted{})
		b.event("join.reset.r1", "clean", `{"confirm":"r1","force":true}`)
		b.waitDrained()
		var last *jetstream.RawStreamMsg
		natstest.Eventually(t, startLimit, "the event of the removal", func() bool {
			m, err := b.stream("MUSTER_EVENTS").GetLastMsgForSubject(testContext(t), "muster.event.rack.r1")
			last = m
			return err == nil && m.Header.Get("KV-Operation") == "DEL"
		})
		for _, name := range []string{"ce-specversion", "ce-id", "ce-time", "ce-previous", "ce-requestid"} {
			if last.Header.Get(name) == "" {
				t.Errorf("%s is missing", name)
			}
		}
		for name, want := range map[string]string{
			"ce-source": "/muster/muster_racks", "ce-subject": "r1", "ce-type": "muster.rack.changed.v1", "ce-causationid": "clean",
		} {
			if got := last.Header.Get(name); got != want {
				t.Errorf("%s is %q, want %q", name, got, want)
			}
		}
	})
}
