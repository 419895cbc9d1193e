package flow

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"muster/internal/testing/slownet"
	"muster/runtime/natstest"
)

func TestMain(m *testing.M) { os.Exit(natstest.Main(m)) }

func TestWindow(t *testing.T) {
	for name, c := range map[string]struct {
		before Window
		bytes  int
		busy   time.Duration
		want   Window
	}{
		"grows by steps":      {MinWindow, 32 << 10, 0, 128 << 10},
		"has a maximum":       {maxWindow, 8 << 20, time.Millisecond, maxWindow},
		"fits the link":       {MinWindow, 32 << 10, 500 * time.Millisecond, 48 << 10},
		"shrinks at once":     {maxWindow, 4 << 20, 48 * time.Second, 64 << 10},
		"has a minimum":       {maxWindow, 1000, time.Minute, MinWindow},
		"survives being idle": {1 << 20, 100, time.Millisecond, 1 << 20},
	} {
		if got := c.before.After(c.bytes, c.busy); got != c.want {
			t.Errorf("%s: %d, want %d", name, got, c.want)
		}
	}
}

func TestWithSilence(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.StartOne(t).URL()
		nc := natstest.Connect(t, slownet.Start(t, strings.TrimPrefix(url, "nats://"), 0.5).Addr, Metered)
		sub, err := nc.SubscribeSync("large")
		if err = errors.Join(err, nc.Flush(), natstest.Connect(t, url).Publish("large", make([]byte, 900<<10))); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := WithSilence(t.Context(), nc, 3*time.Second)
		defer cancel()
		if _, err := sub.NextMsgWithContext(ctx); err != nil {
			t.Fatalf("a message that takes 15 s: %v", err)
		}
		arrived := time.Now()
		<-ctx.Done()
		if waited := time.Since(arrived); waited > 4*time.Second || !errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
			t.Errorf("with only pings: %v after %v", context.Cause(ctx), waited)
		}
	})
}
