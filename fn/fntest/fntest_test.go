package fntest_test

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"muster/fn"
	"muster/fn/fntest"
	"muster/wire"
)

type record struct {
	Notes []string `json:"notes"`
}

type note struct {
	Text string `json:"text"`
}

var errRefused = fn.Code("Refused", 409, "refused")

// notes returns a function whose op "do" calls do, and whose op "note" stores a text and the time.
func notes(do func(c *fn.Call, r *record)) *fn.Function[record] {
	f := fn.New[record]("notes", "key")
	fn.Change(f, "do", "", func(c *fn.Call, r *record, _ struct{}) (struct{}, error) {
		do(c, r)
		return struct{}{}, nil
	})
	fn.Change(f, "note", "", func(c *fn.Call, r *record, in note) (record, error) {
		if r.Notes = append(r.Notes, in.Text+c.Time.Format(" 15:04")); in.Text == "" {
			return *r, errRefused
		}
		return *r, nil
	})
	return f
}

// recorder collects the failures that a Runner reports.
type recorder struct {
	testing.TB
	failures string
}

func (r *recorder) Errorf(format string, args ...any) { r.failures += fmt.Sprintf(format, args...) }

func do(t *testing.T, r *fntest.Runner[record]) {
	t.Helper()
	if _, err := fntest.Call[struct{}](r, "do", "k", struct{}{}); err != nil {
		t.Fatal(err)
	}
}

func expectNotes(t *testing.T, r *fntest.Runner[record], key, want string) {
	t.Helper()
	if got, exists := r.Record(key); strings.Join(got.Notes, ", ") != want || want != "" && !exists {
		t.Errorf("%s has the notes %q, want %q", key, got.Notes, want)
	}
}

func TestTimersFireInOrderAtTheirTime(t *testing.T) {
	r := fntest.New(t, notes(func(c *fn.Call, _ *record) {
		c.SetTimer("a", time.Minute, "note", note{"replaced"})
		c.SetTimer("a", 2*time.Hour, "note", note{"late"})
		c.SetTimer("b", time.Hour, "note", note{"early"})
		c.SetTimer("c", time.Minute, "note", note{"cancelled"})
		c.CancelTimer("c")
	}))
	do(t, r)
	r.Advance(59 * time.Minute)
	expectNotes(t, r, "k", "")
	r.Advance(24 * time.Hour)
	expectNotes(t, r, "k", "early 01:00, late 02:00")
}

func TestSendsAndEffectsRunBeforeTheCallReturns(t *testing.T) {
	f := notes(func(c *fn.Call, _ *record) {
		c.Send("notes.note", note{"sent"}, "other")
		c.Send("bank.credit", note{"away"}, "b")
		c.Effect("print", note{"printed"})
	})
	f.Sends("bank.credit")
	var printed []string
	fn.Effect(f, "print", func(_ context.Context, _, key string, in note) error {
		printed = append(printed, key+" "+in.Text)
		return nil
	})
	r := fntest.New(t, f)
	do(t, r)
	expectNotes(t, r, "other", "sent 00:00")
	want := []fntest.Send{{Op: "bank.credit", Keys: []string{"b"}, Body: `{"text":"away"}`}}
	if !reflect.DeepEqual(r.Sent, want) || !reflect.DeepEqual(printed, []string{"k printed"}) {
		t.Errorf("sent %v and printed %q", r.Sent, printed)
	}
}

func TestRejectedCallsStoreNothing(t *testing.T) {
	r := fntest.New(t, notes(func(*fn.Call, *record) { panic("bug") }))
	if _, err := fntest.Call[record](r, "note", "k", note{}); !errors.Is(err, errRefused) {
		t.Errorf("got %v, want the handler's error", err)
	}
	for op, want := range map[string]wire.Code{"note": wire.InvalidRequest, "do": wire.Internal} {
		if _, err := fntest.Call[record](r, op, "k", struct{}{}); err == nil || wire.AsError(err).Code != want {
			t.Errorf("%s: got %v, want %s", op, err, want)
		}
	}
	if _, exists := r.Record("k"); exists {
		t.Error("the record was stored")
	}
}

func TestFaultsInAFunctionFailTheTest(t *testing.T) {
	runs := 0
	for want, handler := range map[string]func(*fn.Call, *record){
		"two runs of do had different results": func(_ *fn.Call, r *record) { runs++; r.Notes = make([]string, runs) },
		"dead letter: send to note of k":       func(c *fn.Call, _ *record) { c.Send("notes.note", note{}, "k") },
		"a chain of more than 16 sends":        func(c *fn.Call, _ *record) { c.Send("notes.do", nil, "k") },
	} {
		got := &recorder{TB: t}
		if do(t, fntest.New(got, notes(handler))); !strings.Contains(got.failures, want) {
			t.Errorf("got %q, want %q", got.failures, want)
		}
	}
}

func TestOnDeadLetterGetsTheError(t *testing.T) {
	r := fntest.New(t, notes(func(c *fn.Call, _ *record) { c.SetTimer("a", time.Second, "note", note{}) }))
	var got error
	r.OnDeadLetter = func(err error) { got = err }
	do(t, r)
	if r.Advance(time.Second); !errors.Is(got, errRefused) {
		t.Errorf("got %v", got)
	}
}

func TestRepliesReturnToTheirRecord(t *testing.T) {
	f := notes(func(c *fn.Call, _ *record) {
		reply := c.ReplyTo("replied", "failed")
		reply.Send("mail.send", note{c.Caller}, "a@b.org")
		reply.Send("mail.send", note{"second"}, "c@d.org")
		reply.Send("notes.note", note{}, "own")
	})
	f.Sends("mail.send")
	fn.Private(f, "replied", func(_ *fn.Call, r *record, in note) error { r.Notes = append(r.Notes, in.Text); return nil })
	fn.Private(f, "failed", func(_ *fn.Call, r *record, in fn.Failure) error {
		r.Notes = append(r.Notes, string(in.Code)+" "+string(in.Request))
		return nil
	})
	fn.Read(f, "last", "", func(_ *fn.Call, r record, _ struct{}) (note, error) { return note{r.Notes[len(r.Notes)-1]}, nil })
	r := fntest.New(t, f)
	r.Caller = "operator.ann"
	if _, err := fntest.Call[struct{}](r, "do", "::1", struct{}{}); err != nil {
		t.Fatal(err)
	}
	if want := (fntest.Send{Op: "mail.send", Keys: []string{"a@b.org"}, Body: `{"text":"operator.ann"}`}); len(r.Sent) != 2 || !reflect.DeepEqual(r.Sent[0], want) {
		t.Errorf("sent %v", r.Sent)
	}
	fntest.Reply(r, "mail.send", map[string]string{"text": "sent", "unknown": "field"}, nil)
	fntest.Reply(r, "mail.send", struct{}{}, errRefused)
	want := []string{`Refused {"text":""}`, "sent", `Refused {"text":"second"}`}
	if got, _ := r.Record("::1"); !reflect.DeepEqual(got.Notes, want) {
		t.Errorf("got %q, want %q", got.Notes, want)
	}
	if last, err := fntest.Call[note](r, "last", "::1", struct{}{}); err != nil || last.Text != want[2] {
		t.Errorf("the read-only op returned %v, %v", last, err)
	}
}

func TestRecordsAreUpgradedAndExpire(t *testing.T) {
	type first struct {
		Lines int `json:"lines"`
	}
	f := notes(nil)
	fn.Upgrade(f, 2, func(old first) note { return note{strings.Repeat("x", old.Lines)} })
	fn.Upgrade(f, 3, func(old note) record { return record{[]string{old.Text}} })
	f.Expire(time.Hour)
	r := fntest.New(t, f)
	fntest.Put(r, "a", 1, first{2})
	fntest.Put(r, "b", 2, note{"text"})
	r.Advance(59 * time.Minute)
	if got, err := fntest.Call[record](r, "note", "a", note{"new"}); err != nil || !reflect.DeepEqual(got.Notes, []string{"xx", "new 00:59"}) {
		t.Errorf("got %q, %v", got.Notes, err)
	}
	r.Advance(time.Minute)
	_, hasA := r.Record("a")
	if _, hasB := r.Record("b"); !hasA || hasB {
		t.Errorf("after an hour, a exists: %t, and b: %t", hasA, hasB)
	}
}
