package backup

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/natstest"
)

func TestStore_RemoveUnfinishedKeepsOnlyTheServersStreams(t *testing.T) {
	t.Parallel()
	node := natstest.StartOne(t)
	store := storeOf(node)
	must(must(jetstream.New(natstest.Connect(t, node.URL()))).CreateStream(t.Context(), jetstream.StreamConfig{Name: "KNOWN"}))
	node.Stop()
	moved := filepath.Join(store.streamsDir(), "MOVED")
	for _, dir := range []string{filepath.Join(moved, "msgs"), store.staging()} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := store.RemoveUnfinished(); err != nil {
		t.Fatal(err)
	}
	for dir, want := range map[string]bool{filepath.Join(store.streamsDir(), "KNOWN"): true, moved: false, store.staging(): false} {
		if _, err := os.Stat(dir); (err == nil) != want {
			t.Errorf("%s: exists = %t, want %t", dir, err == nil, want)
		}
	}
}
