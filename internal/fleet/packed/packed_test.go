package packed

import (
	"math"
	"strings"
	"testing"

	"muster/internal/fleet"
	"muster/wire"
)

func TestSeek_ReturnsWhatWasAppended(t *testing.T) {
	long := strings.Repeat("x", 300) // its length needs two bytes
	declared := Declared{"d", fleet.Declared{State: wire.Up, ConfigHash: "h", Replaces: math.MaxUint64}, "c", long}
	reported := Reported{"d", fleet.Reported{State: wire.Up, ConfigHash: "h", Error: long}, "w", math.MinInt64, -1, 128}
	d := Declaration(declared.Append(Declared{Name: "b"}.Append(nil)))
	r := Report(reported.Append(Reported{Name: "b"}.Append(nil)))
	for _, name := range []string{"a", "c", "d", "e"} {
		var wantD Declared
		var wantR Reported
		if name == "d" {
			wantD, wantR = declared, reported
		}
		if got, found := d.Seek(name); got != wantD || found != (name == "d") {
			t.Errorf("declared %s: got %+v, %t; want %+v", name, got, found, wantD)
		}
		if got, found := r.Seek(name); got != wantR || found != (name == "d") {
			t.Errorf("reported %s: got %+v, %t; want %+v", name, got, found, wantR)
		}
	}
}
