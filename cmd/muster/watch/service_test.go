package watch

import (
	"errors"
	"testing"

	"muster/wire"
)

func TestServiceLine_EscapesControlCharacters(t *testing.T) {
	got := serviceLine("web", []wire.Backend{{Name: "w1", Address: "10.0.0.5:80"}}, errors.New("stale: \x1b[2J"))
	if want := `web stale: \x1b[2J, last w1=10.0.0.5:80`; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
