package hive

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"muster/runtime"
	"muster/runtime/natstest"
)

// Hung commands take all eight slots. A ninth agent is still changed, and a hung agent still gets
// its newer state.
func TestHive_HungCommandsDoNotBlockOtherChanges(t *testing.T) {
	t.Parallel()
	node := natstest.Start(t)
	b := openBuckets(t, node.URL())
	dir := t.TempDir()
	log := slog.New(slog.DiscardHandler)
	bus, err := runtime.Connect(runtime.Options{Name: t.Name(), Dial: runtime.URL(node.URL()), Log: log})
	if err != nil {
		t.Fatal(err)
	}
	var ahead atomic.Int64 // offset of the hive's clock, which it reads for each new declaration
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		Run(ctx, Config{Name: "h1", Bus: bus, Log: log, clockOffset: &ahead, OnChange: fmt.Sprintf(
			`cd %q; : >"$MUSTER_AGENT.$MUSTER_STATE"; [ "$MUSTER_STATE" != up ] || exec sleep 600`, dir)})
	}()
	defer func() {
		cancel()
		<-ended
		if err := bus.Close(context.Background()); err != nil {
			t.Error(err)
		}
	}()
	ran := func(what string) func() bool {
		return func() bool {
			_, err := os.Stat(filepath.Join(dir, what))
			return err == nil
		}
	}
	const hanging = "a1:up a2:up a3:up a4:up a5:up a6:up a7:up a8:up"
	b.declare("h1", declared(hanging))
	natstest.Eventually(t, limit, "the last command hangs", ran("a8.up"))
	const slowChange, staleChangeGrace = 10 * time.Second, 30 * time.Second // as in package plan
	const left = 200 * time.Millisecond                                     // the part of each delay that the hive waits in real time
	ahead.Add(int64(slowChange - left))
	wanted := strings.Replace(hanging, "a1:up", "a1:destroyed", 1) + " z:paused"
	b.declare("h1", declared(wanted))
	natstest.Eventually(t, limit, "the ninth agent is changed", ran("z.paused"))
	ahead.Add(int64(staleChangeGrace - left))
	b.declare("h1", declared(wanted+" y:paused"))
	natstest.Eventually(t, limit, "a hung agent gets its newer state", ran("a1.destroyed"))
}
