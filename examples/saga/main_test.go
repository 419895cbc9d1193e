package main

import (
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"muster/fn/fntest"
	"muster/internal/testing/guesttest"
)

func TestEachOrderEndsInItsState(t *testing.T) {
	t.Run("Go", func(t *testing.T) {
		checkOrders(t, func(api string) *fntest.Runner[order] {
			t.Setenv("SHOP_API", api)
			return fntest.New(t, function())
		})
	})
	t.Run("JavaScript", func(t *testing.T) {
		checkOrders(t, func(api string) *fntest.Runner[order] {
			return guesttest.Start[order](t, strings.ReplaceAll(read(t, "saga.js"), "https://shop.example.org", api))
		})
	})
}

func checkOrders(t *testing.T, start func(api string) *fntest.Runner[order]) {
	var requests string
	statuses := map[string]int{"no-funds/charge": 422, "no-stock/ship": 422, "no-answer/charge": 503}
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests += r.URL.Path
		if status := statuses[r.Header.Get("Order")+r.URL.Path]; status != 0 {
			w.WriteHeader(status)
		}
	}))
	defer api.Close()
	r := start(api.URL)
	for key, want := range map[string][2]string{
		"fine": {"shipped", "/charge/ship"}, "no-funds": {"declined", "/charge"},
		"no-stock": {"refunded", "/charge/ship/refund"}, "no-answer": {"refunded", "/charge/refund"},
	} {
		requests = ""
		for range 2 {
			if _, err := fntest.Call[order](r, "place", key, order{Cents: 100}); err != nil {
				t.Fatal(err)
			}
		}
		if o, _ := r.Record(key); o.State != want[0] || requests != want[1] {
			t.Errorf("order %s is %s after the requests %s, want %v", key, o.State, requests, want)
		}
	}
}

func TestItIsShort(t *testing.T) {
	for file, limit := range map[string]int{"main.go": 70, "saga.js": 28} {
		if lines := strings.Count(read(t, file), "\n"); lines > limit {
			t.Errorf("%s has %d lines, and may have %d", file, lines, limit)
		}
	}
}

func read(t *testing.T, file string) string {
	source, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(source)
}
