package main

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"

	"muster/fn/fntest"
)

func TestEachOrderEndsInItsState(t *testing.T) {
	var requests string
	statuses := map[string]int{"no-funds/charge": 422, "no-stock/ship": 422, "no-answer/charge": 503}
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests += r.URL.Path
		if status := statuses[r.Header.Get("Order")+r.URL.Path]; status != 0 {
			w.WriteHeader(status)
		}
	}))
	defer api.Close()
	t.Setenv("SHOP_API", api.URL)
	r := fntest.New(t, function())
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
	source, err := os.ReadFile("main.go")
	if lines := bytes.Count(source, []byte("\n")); err != nil || lines > 70 {
		t.Errorf("main.go has %d lines, and may have 70: %v", lines, err)
	}
}
