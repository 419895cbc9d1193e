package fn_test

import (
	"context"
	"io"
	"log/slog"
	"strings"
	"time"

	"muster/internal/dial"
	"muster/internal/fn/core"
	"muster/internal/fn/host"
)

// checkRefused checks that a new function exits with the given advice, and leaves nothing behind.
func (w *world) checkRefused(name, advice string) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), time.Minute)
	defer cancel()

	before, err := w.js.AccountInfo(ctx)
	must(w.t, err)

	config := host.Config{Flags: dial.Flags{NATS: w.server.URL()}, HTTP: "127.0.0.1:0", Log: slog.New(slog.DiscardHandler), Out: io.Discard}
	err = host.Run(ctx, core.Of(newNotes(name)), config)
	if err == nil || !strings.Contains(err.Error(), "no space for another function") || !strings.Contains(err.Error(), advice) {
		w.t.Fatalf("the function ends with %v", err)
	}

	after, err := w.js.AccountInfo(ctx)
	must(w.t, err)
	if after.Streams != before.Streams || after.Consumers != before.Consumers || w.status(name).Function != "" {
		w.t.Errorf("the function is listed, or the account has changed from %+v to %+v", before.Tier, after.Tier)
	}
}
