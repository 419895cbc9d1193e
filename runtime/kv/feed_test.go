package kv

import (
	"log/slog"
	"testing"

	"muster/runtime/link"
	"muster/runtime/natstest"
	"muster/runtime/spec"
)

// newTestAccount returns an Account with its own connection to url.
func newTestAccount(t *testing.T, url string) *Account {
	t.Helper()
	l := link.New(slog.New(slog.DiscardHandler), func(bool) {})
	if err := l.Dial(t.Name(), link.URL(url)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close(t.Context()) })
	return NewAccount(l, natstest.Copies(url, 1))
}

// A function that declares no cached reads of a bucket lacks permission for a feed, so none is
// started.
func TestFeed_OnlyForDeclaredViews(t *testing.T) {
	for name, views := range map[string]bool{"views": true, "none": false} {
		t.Run(name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				a := newTestAccount(t, natstest.Start(t).URL())
				own := spec.BucketSpec{Name: "muster_own", Record: true}
				if err := a.Use(t.Context(), spec.Use{Bucket: own, Views: views}); err != nil {
					t.Fatal(err)
				}
				a.Bucket(own).Confirm(func(func(string, uint64) bool) {})
				if a.Bucket(own).feedRunning.Load() != views {
					t.Errorf("a feed was asked for: %v", !views)
				}
			})
		})
	}
}
