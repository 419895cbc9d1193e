package payload

import (
	"maps"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/go-json-experiment/json"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"muster/internal/testing/property"
)

type textLine struct {
	State string `json:"state"`
	Text  string `json:"text"`
}

func lineText(l *textLine) *string { return &l.Text }

func TestShorten(t *testing.T) {
	for name, c := range map[string]struct {
		texts []string
		over  int
		want  []string
		left  int
	}{
		"fits":                            {[]string{"a long text", ""}, 0, []string{"a long text", ""}, 0},
		"fits easily":                     {[]string{"a long text", ""}, -5, []string{"a long text", ""}, 0},
		"one is cut":                      {[]string{"a long text"}, 1, []string{"a long …"}, 0},
		"the longest is cut":              {[]string{"short", "", "a longer text"}, 3, []string{"short", "", "a longe…"}, 0},
		"all to the same length":          {[]string{"0123456789", "0123456789abcdef", "01"}, 12, []string{"0123…", "0123…", "01"}, 0},
		"no half characters":              {[]string{"ééééé"}, 2, []string{"éé…"}, 0},
		"escapes are not cut in two":      {[]string{"\x01\x02\x03"}, 5, []string{"\x01…"}, 0},
		"too little room for an ellipsis": {[]string{"exit", "exit"}, 4, []string{"ex", "ex"}, 0},
		"room for nothing":                {[]string{"exit", "no"}, 6, []string{"", ""}, 0},
		"too large without any texts":     {[]string{"exit", "no"}, 9, []string{"", ""}, 3},
	} {
		lines := map[int]textLine{}
		for i, s := range c.texts {
			lines[i] = textLine{"up", s}
		}
		want := map[int]textLine{}
		for i, s := range c.want {
			want[i] = textLine{"up", s}
		}
		if left := Shorten(lines, lineText, c.over); left != c.left {
			t.Errorf("%s: %d bytes are left over, want %d", name, left, c.left)
		}
		if d := cmp.Diff(want, lines); d != "" {
			t.Errorf("%s: want -, got +\n%s", name, d)
		}
	}
}

// For any texts, the message ends up within its limit if that is possible, and keeps all its lines.
// A message that fits is unchanged. The longest texts are truncated to a common length.
func TestShorten_Property(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		texts := rapid.OneOf(rapid.String(), rapid.StringN(0, 300, -1), rapid.StringOf(rapid.SampledFrom([]rune("a\"\\\n\x00\x1f\x7f<é€😀\u2028\ufffd"))))
		lines := map[string]textLine{}
		for name, text := range rapid.MapOfN(rapid.StringMatching(`[a-z]{1,3}`), texts, 0, 20).Draw(t, "texts") {
			lines[name] = textLine{"up", text}
		}
		before := maps.Clone(lines)
		size := messageSize(t, lines)
		limit := rapid.IntRange(0, size+10).Draw(t, "limit")
		left := Shorten(lines, lineText, size-limit)
		if size <= limit && !maps.Equal(before, lines) {
			t.Fatalf("%v fits, and became %v", before, lines)
		}
		if now := messageSize(t, lines); now > limit+left || left > 0 && now != limit+left {
			t.Fatalf("%d bytes for a limit of %d, with a reported excess of %d: %v", now, limit, left, lines)
		}
		cut, kept := 1<<20, 0
		for name, was := range before {
			is := lines[name]
			begin := strings.TrimSuffix(is.Text, "…")
			if is.State != was.State || !utf8.ValidString(is.Text) || is.Text != was.Text && !strings.HasPrefix(was.Text, begin) || left > 0 && is.Text != "" {
				t.Fatalf("%q became %q", was, is)
			}
			if is.Text != was.Text {
				cut = min(cut, quotedSize(is.Text))
			}
			kept = max(kept, quotedSize(is.Text))
		}
		if kept-cut > len(`\u0000`) { // at most one escaped character
			t.Fatalf("one text is truncated to %d bytes, but another keeps %d: %v", cut, kept, lines)
		}
		if len(lines) != len(before) {
			t.Fatalf("%d lines became %d", len(before), len(lines))
		}
	})
}

func messageSize(t *rapid.T, lines map[string]textLine) int {
	b, err := json.Marshal(lines)
	if err != nil {
		t.Fatal(err)
	}
	return len(b)
}
