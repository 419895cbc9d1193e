package join

import (
	"context"
	"fmt"
	"testing"

	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// fixedKeysLog overrides Keys, because store.Memory does not list keys that contain a dot.
type fixedKeysLog struct {
	store.Log
	keys []string
}

func (l fixedKeysLog) Keys(context.Context) ([]string, error) { return l.keys, nil }

// An announcement that is unreadable, or names another sled, does not hide the others.
func TestSleds_UnreadableAnnouncement(t *testing.T) {
	f := &function{Deps: Deps{Sleds: fixedKeysLog{store.NewMemory(wire.BucketSleds), []string{"p.broken", "p.free", "p.other"}}}}
	for key, value := range map[string]string{
		"p.broken": `{"baseboard":`,
		"p.free":   `{"baseboard":{"part_number":"p","serial_number":"free"}}`,
		"p.other":  `{"baseboard":{"part_number":"p","serial_number":"free"},"started":true}`,
	} {
		if _, err := store.Create(t.Context(), f.Sleds, key, []byte(value)); err != nil {
			t.Fatal(err)
		}
	}
	reply, err := f.listSleds(t.Context(), &spec.Request[wire.Page]{})
	if err != nil {
		t.Fatal(err)
	}
	got := ""
	for _, l := range reply.(wire.Sleds).Sleds {
		got += fmt.Sprintf("%v %s%s\n", l.Baseboard, l.State, l.Error)
	}
	if want := "p:broken CorruptRecord\np:free free\np:other CorruptRecord\n"; got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}
