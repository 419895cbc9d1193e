package store

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// A retry whose first attempt is remembered has every copy of its group's write refused. When the first copy gets no answer
// either, that must not be taken for a write which may still arrive.
func TestPursue_AnEarlierMemoIsNoWriteUnderWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory("b")
		first, second := New(m, textCodec, Config{}), New(m, textCodec, Config{})
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		add := func(digit string) Change[*string] { // a number is JSON, too
			return func(d *string, _ uint64) (bool, error) { *d += digit; return true, nil }
		}
		old := Origin{RequestID: "x", Digest: "aa", MemoKey: "_memo.x"}
		if _, err := first.Update(ctx, "k", old, add("1")); err != nil {
			t.Fatal(err)
		}
		if _, err := second.View(ctx, "k"); err != nil { // so that it has a base
			t.Fatal(err)
		}
		type outcome struct {
			r   Result[*string]
			err error
		}
		outcomes := map[string]chan outcome{}
		begin := func(name, digit string, from Origin) {
			c := make(chan outcome, 1)
			outcomes[name] = c
			second.UpdateThen(ctx, "k", from, add(digit), func(r Result[*string], err error) { c <- outcome{r, err} })
		}
		writes := 0
		m.Fault(func(op, _ string) error {
			if op != "write" {
				return nil
			}
			if writes++; writes == 1 { // the write of "a": the others wait behind it, and go together
				time.Sleep(time.Millisecond)
			} else if writes == 2 {
				return ErrUnacknowledged
			}
			return nil
		})
		begin("a", "2", Origin{})
		begin("x", "1", old)
		begin("b", "3", Origin{})
		for name, want := range map[string]uint64{"a": 3, "x": 2, "b": 4} {
			if got := <-outcomes[name]; got.err != nil || got.r.Revision != want {
				t.Errorf("%s: revision %d, %v, want %d", name, got.r.Revision, got.err, want)
			}
		}
		if r, err := second.View(ctx, "k"); err != nil || *r.Doc != "123" {
			t.Errorf("stored is %q, %v", *r.Doc, err)
		}
		if writes > 5 {
			t.Errorf("it was written %d times", writes)
		}
	})
}

// What was put by hand may have a member twice, also in the copy that a memo has of it.
func TestRecall_ARecordWithAMemberTwice(t *testing.T) {
	m := NewMemory("b")
	m.Put("k", []byte(`{"note":1,"note":2}`))
	from := Origin{RequestID: "x", Digest: "aa", MemoKey: "_memo.x"}
	for range 2 {
		r, err := New(m, textCodec, Config{}).Update(t.Context(), "k", from, func(d *string, _ uint64) (bool, error) {
			*d = `{"state":"up","note":1,"note":2}`
			return true, nil
		})
		if err != nil || !r.Changed || *r.Doc != `{"state":"up","note":1,"note":2}` {
			t.Errorf("%+v, %v", r, err)
		}
	}
}
