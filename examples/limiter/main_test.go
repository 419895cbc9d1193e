package main

import (
	"bytes"
	"errors"
	"os"
	"testing"
	"time"

	"muster/fn/fntest"
)

func TestEachAddressHasItsOwnLimit(t *testing.T) {
	r := fntest.New(t, function())
	for range 2 { // windows
		for _, address := range []string{"10.0.0.7", "::1"} {
			for left := limit - 1; left >= 0; left-- {
				if w, err := fntest.Call[Window](r, "take", address, struct{}{}); err != nil || w.Left != left {
					t.Fatalf("%s has %d left, want %d: %v", address, w.Left, left, err)
				}
			}
		}
		r.Advance(period - time.Millisecond)
		if _, err := fntest.Call[Window](r, "take", "::1", struct{}{}); !errors.Is(err, errLimited) {
			t.Fatalf("a request over the limit returned %v", err)
		}
		r.Advance(time.Millisecond)
	}
}

func TestIdleAddressesExpire(t *testing.T) {
	r := fntest.New(t, function())
	for _, address := range []string{"10.0.0.7", "10.0.0.8"} {
		if _, err := fntest.Call[Window](r, "take", address, struct{}{}); err != nil {
			t.Fatal(err)
		}
		r.Advance(period * 2 / 3)
	}
	_, hasIdle := r.Record("10.0.0.7")
	if _, hasRecent := r.Record("10.0.0.8"); hasIdle || !hasRecent {
		t.Errorf("the idle address is stored: %t; the recent one: %t", hasIdle, hasRecent)
	}
}

func TestItIsShort(t *testing.T) {
	source, err := os.ReadFile("main.go")
	if lines := bytes.Count(source, []byte("\n")); err != nil || lines > 35 {
		t.Errorf("main.go has %d lines, and may have 35: %v", lines, err)
	}
}
