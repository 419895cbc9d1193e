package trigger

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/natstest"
	"muster/wire"
)

// withLetters runs test in fake time, with a stream that holds the given dead letters. It lets
// test delete them only if canDelete is true.
func withLetters(t *testing.T, canDelete bool, letters []*nats.Msg, test func(t *testing.T, d DeadLetters, published func() uint64)) {
	natstest.FakeTime(t, func(t *testing.T) {
		js, err := jetstream.New(natstest.Connect(t, natstest.StartOne(t).URL()))
		if err != nil {
			t.Fatal(err)
		}
		for name, subject := range map[string]string{wire.StreamDead: wire.DeadSubjects(), wire.StreamTriggers: wire.AllTriggers()} {
			if _, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: name, Subjects: []string{subject}, AllowDirect: true, DenyDelete: !canDelete}); err != nil {
				t.Fatal(err)
			}
		}
		for _, m := range letters {
			if _, err := js.PublishMsg(t.Context(), m); err != nil {
				t.Fatal(err)
			}
		}
		test(t, DeadLetters{js}, func() uint64 {
			s, err := js.Stream(t.Context(), wire.StreamTriggers)
			if err != nil {
				t.Fatal(err)
			}
			return s.CachedInfo().State.Msgs
		})
	})
}

func TestDeadLetter_KeepsNothingOfASecret(t *testing.T) {
	for subject, isKept := range map[string]bool{"secret.set.db": false, "secret.typo": false, "secret": false, "secrets-ui.set.a": true, "declare.set.secret.a": true} {
		m := &nats.Msg{Subject: "muster.trigger." + subject, Header: nats.Header{"X-Value": {"MARKED"}}, Data: []byte("MARKED")}
		letter := DeadLetter(m, wire.Invalid("", "no"), 1, time.Now(), 1<<20)
		if text := fmt.Sprint(letter.Header, string(letter.Data)); strings.Contains(text, "MARKED") != isKept || !strings.Contains(text, "InvalidRequest") {
			t.Errorf("%s: %s", subject, text)
		}
	}
}

func TestDeadLetters_InterruptedReplayPublishesOnce(t *testing.T) {
	withLetters(t, false, []*nats.Msg{{Subject: "muster.dead.declare.set.h1.a"}}, func(t *testing.T, d DeadLetters, published func() uint64) {
		for range 2 {
			if _, err := d.Replay(t.Context(), 1); err == nil || wire.AsError(err).Code != wire.Unavailable || published() != 1 {
				t.Errorf("%v, and %d triggers", err, published())
			}
		}
	})
}

func TestDeadLetters_DoNotReplayWithoutData(t *testing.T) {
	tooLarge := DeadLetter(&nats.Msg{Subject: "muster.trigger.app.remove.web", Data: make([]byte, 4096)}, wire.Invalid("", "no"), 1, time.Now(), 2048)
	older := &nats.Msg{Subject: "muster.dead.secret.set.db", Header: nats.Header{"X-Value": {"MARKED"}}, Data: []byte("MARKED")}
	withLetters(t, true, []*nats.Msg{tooLarge, older}, func(t *testing.T, d DeadLetters, published func() uint64) {
		for n := uint64(1); n <= 2; n++ {
			if letter, err := d.Show(t.Context(), n); err != nil || strings.Contains(fmt.Sprint(letter), "MARKED") {
				t.Errorf("show %d: %+v, %v", n, letter, err)
			}
			if _, err := d.Replay(t.Context(), n); err == nil || wire.AsError(err).Code != wire.InvalidRequest || published() != 0 {
				t.Errorf("replay %d: %v, and %d triggers", n, err, published())
			}
			for _, want := range []bool{true, false} {
				if r, err := d.Discard(t.Context(), n); err != nil || r.Changed != want {
					t.Errorf("discard %d: %+v, %v", n, r, err)
				}
			}
		}
	})
}

func TestDeadLetters_PagesAreBounded(t *testing.T) {
	var letters []*nats.Msg
	for _, size := range []int{0, 0, 0, 2 * pageBytes, 0} {
		letters = append(letters, &nats.Msg{Subject: "muster.dead.a.b", Header: nats.Header{wire.HeaderDeadCode: {strings.Repeat("x", 999)}}, Data: make([]byte, size)})
	}
	withLetters(t, true, letters, func(t *testing.T, d DeadLetters, _ func() uint64) {
		for page, want := range map[wire.Page]string{{Limit: 2}: "2 2", {After: "2"}: "2 4", {After: "4", Limit: 1}: "1 "} {
			if list, err := d.List(t.Context(), page); err != nil || fmt.Sprint(len(list.Letters), " ", list.Next) != want || len(list.Letters[0].Code) != maxCodeLen {
				t.Errorf("%+v: %+v, %v", page, list, err)
			}
		}
		if _, err := d.List(t.Context(), wire.Page{After: "x"}); err == nil {
			t.Error("a cursor that is not a number was accepted")
		}
	})
}
