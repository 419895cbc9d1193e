package store

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"
)

// A panic in a change, a codec or a callback fails only the request that caused it.
func TestStore_PanicFailsOnlyItsRequest(t *testing.T) {
	codec := textCodec
	codec.Decode = func(b []byte) (*string, error) {
		if string(b) == "poison" {
			panic("decode")
		}
		return textCodec.Decode(b)
	}
	log := NewMemory("b")
	s := New(log, codec, Config{})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	panicked := func(what string, err error) {
		t.Helper()
		if p, ok := errors.AsType[*Panic](err); !ok || !strings.Contains(p.Error(), "panic: "+what) {
			t.Errorf("got %v, want the panic of %s", err, what)
		}
	}
	add := func(text string) Change[*string] {
		return func(d *string, _ uint64) (bool, error) { *d += text; return true, nil }
	}
	breaks := func(d *string, _ uint64) (bool, error) { *d += "half"; panic("change") }

	outcomes := map[string]chan error{}
	hold := make(chan struct{})
	first := true
	changes := map[string]Change[*string]{"a": add("a"), "broken": breaks, "b": add("b")}
	s.UpdateThen(ctx, "k", Origin{}, func(*string, uint64) (bool, error) { // the others queue behind it, as one group
		if first {
			first = false
			<-hold
		}
		return false, nil
	}, func(Result[*string], error) {})
	for name, change := range changes {
		done := make(chan error, 1)
		outcomes[name] = done
		s.UpdateThen(ctx, "k", Origin{}, change, func(_ Result[*string], err error) { done <- err })
	}
	close(hold)
	for name, done := range outcomes {
		if err := <-done; name == "broken" {
			panicked("change", err)
		} else if err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	if r, err := s.View(ctx, "k"); err != nil || *r.Doc != "ab" && *r.Doc != "ba" {
		t.Errorf("the document is %v, %v", r.Doc, err)
	}
	_, err := s.Update(ctx, "k", Origin{}, breaks) // the document is cached, so this runs on the calling goroutine
	panicked("change", err)
	if _, err := s.Update(ctx, "k", Origin{}, add("c")); err != nil {
		t.Errorf("the next change: %v", err)
	}

	delivered := make(chan error, 2)
	s.ViewThen(ctx, "k", func(_ Result[*string], err error) {
		if delivered <- err; err == nil {
			panic("callback")
		}
	})
	if err := <-delivered; err != nil {
		t.Error(err)
	}
	panicked("callback", <-delivered)

	if _, err := log.Write(ctx, []Entry{{Key: "p", Value: []byte("poison")}}); err != nil {
		t.Fatal(err)
	}
	_, err = s.View(ctx, "p")
	panicked("decode", err)
}
