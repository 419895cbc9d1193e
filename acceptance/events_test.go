package acceptance

import (
	"fmt"
	"strconv"
	"sync"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/natstest"
	"muster/wire"
)

// events hears every event as a consumer of the stream delivers them, and holds each key's to be without a gap.
type events struct {
	t        testing.TB
	mu       sync.Mutex
	last     map[string]string // revision of each key's last event
	count    map[string]int
	changes  map[string]int // requests that were carried by the events of each key
	repeated map[string]int // events that were heard before
	unnamed  int            // events without a message id, by which the server knows a repeat
	gaps     []string
	markers  int
}

func hearEvents(t testing.TB, url string) *events {
	t.Helper()
	js, err := jetstream.New(natstest.Connect(t, url))
	if err != nil {
		t.Fatal(err)
	}
	e := &events{t: t, last: map[string]string{}, count: map[string]int{}, changes: map[string]int{}, repeated: map[string]int{}}
	c, err := js.OrderedConsumer(ctx(t), "MUSTER_EVENTS", jetstream.OrderedConsumerConfig{})
	if err != nil {
		t.Fatal(err)
	}
	run, err := c.Consume(e.hear)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(run.Stop)
	return e
}

func (e *events) hear(m jetstream.Msg) {
	e.mu.Lock()
	defer e.mu.Unlock()
	subject, h := m.Subject(), m.Headers()
	e.count[subject]++
	if id := h.Get("Nats-Msg-Id"); id == "" || h.Get("ce-id") != "" && id != h.Get("ce-id") {
		e.unnamed++
	}
	// The origin is the server's own account of where the message was: stream, sequence, and more.
	var stream, revision string
	if _, err := fmt.Sscanf(h.Get("Nats-Stream-Source"), "%s %s", &stream, &revision); err != nil {
		e.gaps = append(e.gaps, "no origin: "+h.Get("Nats-Stream-Source"))
	}
	now, _ := strconv.ParseUint(revision, 10, 64)
	if before, _ := strconv.ParseUint(e.last[subject], 10, 64); now <= before && now > 0 {
		e.repeated[subject]++
		return
	}
	if n, err := strconv.Atoi(h.Get("ce-changes")); err == nil {
		e.changes[subject] += n
	} else {
		e.changes[subject]++
	}
	if previous, known := h.Get("ce-previous"), e.last[subject]; previous == "" {
		e.markers++
	} else if known != "" && previous != known {
		e.gaps = append(e.gaps, fmt.Sprintf("%s: revision %s follows %s, heard was %s", subject, revision, previous, known))
	}
	e.last[subject] = revision
}

// until waits for the event of a revision and fails the test if anything was left out.
func (e *events) until(subject string, revision uint64) {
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

// onceOf is of without those that were repeated; changesOf is how many requests they carried.
func (e *events) onceOf(subject string) int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.count[subject] - e.repeated[subject]
}

func (e *events) changesOf(subject string) int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.changes[subject]
}

func (e *events) of(subject string) int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.count[subject]
}

// What the product removes is a change like others: its event is a CloudEvent that names its cause, beside NATS' marker.
func TestEventOfARackThatIsReset(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		serveProcess(t, s.URL(), "join")
		b := busOf(t, s.URL())
		ask(t, b.nc, "muster.join.start.r1", joinBody("172.20.15.22", serials(3)...)).into(t, &wire.JoinStarted{})
		b.event("join.reset.r1", "clean", `{"confirm":"r1","force":true}`)
		b.settled()
		var last *jetstream.RawStreamMsg
		natstest.Eventually(t, startLimit, "the event of the removal", func() bool {
			m, err := b.stream("MUSTER_EVENTS").GetLastMsgForSubject(ctx(t), "muster.event.rack.r1")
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
