package secret

import (
	"bytes"
	"errors"
	"log/slog"
	"testing"
	"time"

	"muster/runtime"
	"muster/runtime/natstest"
	"muster/runtime/store"
	"muster/wire"
)

func TestWebhookKeys(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		ctx, log := t.Context(), slog.New(slog.DiscardHandler)
		bus, err := runtime.Connect(runtime.Options{Dial: runtime.URL(natstest.Start(t).URL()), Log: log})
		if err != nil {
			t.Fatal(err)
		}
		defer bus.Close(ctx)
		f, read := newFunction(Deps{Bus: bus, Log: log}), WebhookKeys(Deps{Bus: bus})
		time.Sleep(2 * time.Second) // the bus creates the buckets
		for _, s := range [][2]string{{"db", "password"}, {"webhook", "old"}, {"webhook", "new"}} {
			if _, err := f.set(ctx, &runtime.Request[wire.Raw]{IDs: s[:1], Body: wire.Raw(s[1])}); err != nil {
				t.Fatal(err)
			}
		}
		if values, err := read(ctx, "db"); err == nil {
			t.Errorf("a secret that is not a webhook's was read: %q", values)
		}
		for age, want := range map[time.Duration]string{rotationGrace - time.Minute: "new,old", rotationGrace + time.Minute: "new"} {
			_, setErr := f.records.Update(ctx, "webhook", store.Origin{}, func(r *record, _ uint64) (bool, error) {
				r.Versions[1].Set = time.Now().Add(-age)
				return true, nil
			})
			values, err := read(ctx, "webhook")
			if err = errors.Join(setErr, err); err != nil || string(bytes.Join(values, []byte(","))) != want {
				t.Errorf("%v after a rotation, the values are %q, want %s: %v", age, values, want, err)
			}
		}
	})
}
