package screen

import (
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/internal/testing/property"
)

func TestTable(t *testing.T) {
	head := []string{"hive", "why", "error"}
	rows := [][]Cell{{{Text: "h1"}, {"off", Bad}, {Text: "the port is taken by \x1b[2J another"}}, {{Text: "蜂巣箱"}, {Text: "silent"}}}
	for s, want := range map[Screen]string{
		{}:          "HIVE    WHY     ERROR\nh1      off     the port is taken by \\x1b[2J another\n蜂巣箱  silent\n",
		{Width: 40}: "HIVE    WHY     ERROR\nh1      off     the port is taken by\n                \\x1b[2J another\n蜂巣箱  silent\n",
		{30, true}:  "h1\n  \x1b[31mwhy: off\x1b[0m\n  error: the port is taken by\n  \\x1b[2J another\n蜂巣箱\n  why: silent\n",
	} {
		if got := s.Table(head, rows); got != want {
			t.Errorf("%+v:\n%s", s, got)
		}
	}
}

func TestTable_FitsWidthWithoutLossAndEscapesText(t *testing.T) {
	text := rapid.StringOfN(rapid.RuneFrom([]rune("abc  蜂é\n\r\x1b\u009b\u202e")), 0, 80, -1)
	letters := func(s string) []rune {
		return slices.Sorted(slices.Values([]rune(strings.Join(strings.Fields(s), ""))))
	}
	property.Check(t, func(t *rapid.T) {
		s, all := Screen{Width: rapid.IntRange(2, 120).Draw(t, "width")}, ""
		var rows [][]Cell
		for _, texts := range rapid.SliceOfN(rapid.SliceOfN(text, 0, 5), 0, 5).Draw(t, "rows") {
			var row []Cell
			for _, text := range texts {
				row, all = append(row, Cell{text, Bad}), all+Safe(text)
			}
			rows = append(rows, row)
		}
		got := s.Table(nil, rows)
		for line := range strings.SplitSeq(got, "\n") {
			if Width(line) > s.Width || strings.ContainsAny(line, "\r\x1b\u009b\u202e") {
				t.Fatalf("line %q", line)
			}
		}
		if !slices.Equal(letters(got), letters(all)) {
			t.Fatalf("something is lost:\n%s", got)
		}
	})
}

func TestWords(t *testing.T) {
	for want, got := range map[string]string{
		"just now": Ago(-time.Millisecond), "119 s ago": Ago(119 * time.Second), "in 5 min": Ago(-5 * time.Minute), "47 h": Age(47 * time.Hour),
		"3 days": Age(80 * time.Hour), "蜂…": Cut("蜂巣箱", 4), "1 hive": Count(1, "hive"), "a\uFFFD\\n": Safe("a\x9b\n"),
	} {
		if got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
