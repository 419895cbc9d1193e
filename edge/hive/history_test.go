package hive

import (
	"fmt"
	"strings"
	"testing"

	"muster/runtime/natstest"
	"muster/runtime/store"
)

func replacing(revision uint64) []byte {
	return fmt.Appendf(nil, `{"agents":{"a":{"state":"up","replaces":%d}}}`, revision)
}

// The hive has no store and is down while the record is copied, so only the history can tell.
func TestHive_IgnoresACopiedReplaces(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		b, h := openBuckets(t, node.URL()), run(t, node.URL())
		last := b.declare("h1", declared("a:up"))
		b.waitForReport(last, "a:up")
		h.stop()
		for copied := last + 3; last <= copied; {
			last = b.declare("h1", replacing(copied))
		}
		h = run(t, node.URL())
		b.waitForReport(last, "a:up")
		h.expectCalls("a up")

		b.waitForReport(b.declare("h1", replacing(b.declare("h2", declared("b:up")))), "a:up")
		h.expectCalls("")
	})
}

// The hive is down until the revision that "replaces" names has left the history.
func TestHive_KeepsDataWhoseOwnerIsUnverified(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		b, h := openBuckets(t, node.URL()), run(t, node.URL())
		last := b.declare("h1", declared("a:up"))
		b.waitForReport(last, "a:up")
		h.stop()
		copied := last + 3
		for last <= copied+store.KeptRevisions {
			last = b.declare("h1", replacing(copied))
		}
		h = run(t, node.URL())
		b.waitForReport(last, "a:up")
		h.expectCalls("a up")
		if report, err := b.reported.Get(t.Context(), "h1"); err != nil || !strings.Contains(string(report.Value()), `"notice":"its data was kept`) {
			t.Errorf("the report has no notice: %v", err)
		}
	})
}
