package screen

import (
	"strings"
	"testing"
)

func TestContrast(t *testing.T) {
	x := func(n int) string { return strings.Repeat("x", n) }
	for _, c := range []struct{ name, before, after, wantBefore, wantAfter string }{
		{"short", x(30) + "a", x(30) + "b", x(30) + "a", x(30) + "b"},
		{"appended", x(90) + `"]`, x(90) + `","-v"]`, "…" + x(15) + `"]`, "…" + x(15) + `","-v"]`},
		{"middle", x(90) + "é" + x(90), x(90) + "è" + x(90), "…" + x(16) + "é" + x(16) + "…", "…" + x(16) + "è" + x(16) + "…"},
		{"both ends", "a" + x(90) + "b", "c" + x(90) + "d", "a" + x(31) + "…" + x(31) + "b", "c" + x(31) + "…" + x(31) + "d"},
		{"repeated text", x(90), x(91), "…" + x(16), "…" + x(17)},
		{"escapes", "\x1b", "\n", `\x1b`, `\n`},
	} {
		if before, after := Contrast(c.before, c.after, 60); before != c.wantBefore || after != c.wantAfter {
			t.Errorf("%s: got %s → %s, want %s → %s", c.name, before, after, c.wantBefore, c.wantAfter)
		}
	}
}
