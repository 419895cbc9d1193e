package host

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/internal/release"
	"muster/internal/server/builtin"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestLacksLevel(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		dial, log := runtime.URL(natstest.StartOne(t).URL()), slog.New(slog.DiscardHandler)

		bus, err := runtime.Connect(runtime.Options{Dial: dial, Log: log})
		check(err)
		functions := builtin.Serving(builtin.Process{Bus: bus, Log: log}, []string{wire.Registry})
		registry, err := bus.Serve(t.Context(), functions[0], prometheus.NewRegistry())
		check(err)

		// start returns a replica that has sent no report.
		start := func(hosted bool) *Replica {
			r, err := Open(t.Context(), core.New[struct{}]("notes", "key"), Options{Dial: dial, Log: log, Version: "1.0.0", Hosted: hosted})
			check(err)
			check(r.Serve(t.Context()))
			t.Cleanup(func() { check(errors.Join(r.bus.Stop(context.Background(), r.service), r.Close())) })
			return r
		}
		wantObstacle := func(r *Replica, text string) {
			t.Helper()
			err := r.lacksLevel(release.Current)
			if err == nil || !wire.AsError(err).Retryable() || !strings.Contains(err.Error(), text) {
				t.Errorf("got %v, want a retryable error with %q", err, text)
			}
			check(r.lacksLevel(release.Ungated))
		}

		first := start(false)
		check(first.lacksLevel(release.Current))
		check(start(true).lacksLevel(release.Current))

		check(bus.Ask(t.Context(), custom.ReportSubject("notes"), custom.Report{Replica: "released", Version: "0.0.0+old"}, nil))
		wantObstacle(start(true), "0.0.0+old")
		first.send(t.Context(), custom.Report{})
		wantObstacle(first, "0.0.0+old")

		time.Sleep(custom.ReportLifetime + time.Second)
		first.send(t.Context(), custom.Report{})
		check(first.lacksLevel(release.Current))

		check(errors.Join(bus.Stop(t.Context(), registry), closeBus(bus)))
		first.send(t.Context(), custom.Report{})
		check(first.lacksLevel(release.Current))
		wantObstacle(start(false), "not known yet: the registry does not reply")
	})
}
