package store

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// The server rejects every copy of a write that contains a retry whose idempotency record exists. If the
// first copy also gets no reply, the store must not treat the write as one that may still arrive.
func TestResolveFailure_EarlierIdempotencyRecordSupersedesTheWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory("b")
		first, second := New(m, textCodec, Config{}), New(m, textCodec, Config{})
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		add := func(digit string) Change[*string] { // digits keep the document valid JSON
			return func(d *string, _ uint64) (bool, error) { *d += digit; return true, nil }
		}
		old := Origin{RequestID: "x", Digest: "aa", MemoKey: "_req.x"}
		if _, err := first.Update(ctx, "k", old, add("1")); err != nil {
			t.Fatal(err)
		}
		if _, err := second.View(ctx, "k"); err != nil { // caches a base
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
			if writes++; writes == 1 { // the write of "a"; the others queue behind it, as one group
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
			t.Errorf("the document is %q, %v", *r.Doc, err)
		}
		if writes > 5 {
			t.Errorf("%d writes were sent", writes)
		}
	})
}

// A manually written record may have a duplicate field, which its idempotency record then copies.
func TestRecall_AcceptsADuplicateField(t *testing.T) {
	m := NewMemory("b")
	m.Put("k", []byte(`{"note":1,"note":2}`))
	from := Origin{RequestID: "x", Digest: "aa", MemoKey: "_req.x"}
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
