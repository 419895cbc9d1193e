package watch

import (
	"fmt"
	"strings"
	"testing"

	"github.com/go-json-experiment/json"

	"muster/cmd/muster/internal/progress"
	"muster/functions/join"
)

// parseStatus decodes a rack status from JSON.
func parseStatus(t *testing.T, text string) (s join.Status) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &s); err != nil {
		t.Fatal(err)
	}
	return s
}

// missing returns the JSON field "missing" with n sleds.
func missing(n int) string {
	var all []string
	for i := range n {
		all = append(all, fmt.Sprintf(`{"part_number":"p","serial_number":"s%d"}`, i))
	}
	return `"missing":[` + strings.Join(all, ",") + `]`
}

// In a pipe, the output has one line per state of the rack, and one for each new note.
func TestWatchRack_InAPipe(t *testing.T) {
	out := &strings.Builder{}
	p := progress.NewPainter(out)
	for _, text := range []string{
		`{"state":"uninitialized","rack":"r2"}`,
		`{"state":"starting","rack":"r2",` + missing(3) + `}`,
		`{"state":"trust_quorum_committing","rack":"r2","members":` + strings.TrimPrefix(missing(4), `"missing":`) + `,` + missing(1) + `,"problems":[{"baseboard":{"part_number":"p","serial_number":"s0"},"problem":"NotPrepared: no"}]}`,
		`{"state":"trust_quorum_committing","rack":"r2","members":` + strings.TrimPrefix(missing(4), `"missing":`) + `,` + missing(1) + `}`,
		`{"state":"configuring_network","rack":"r2",` + missing(5) + `}`,
		`{"state":"awaiting_completion","rack":"r2"}`,
		`{"state":"awaiting_completion","rack":"r2"}`,
		`{"state":"failed","rack":"r2","message":"too few"}`,
	} {
		p.Paint(progressOf(parseStatus(t, text)))
	}
	want := `r2 uninitialized
r2 starting prepares=0/3 commits=0/3 starts=0/3 network=0/3
  waiting for p:s0 p:s1 p:s2
r2 trust_quorum_committing prepares=4/4 commits=3/4 starts=0/4 network=0/4
  waiting for p:s0
  p:s0: NotPrepared: no
r2 configuring_network prepares=5/5 commits=5/5 starts=5/5 network=0/5
  waiting for p:s0 p:s1 p:s2 and 2 more
r2 awaiting_completion
  to complete it: muster call join.complete.r2
r2 failed: too few
`
	if out.String() != want {
		t.Errorf("got\n%s\nwant\n%s", out, want)
	}
}

// On a terminal, no line exceeds the width, and each paint overwrites the previous one.
func TestWatchRack_OnATerminal(t *testing.T) {
	out := &strings.Builder{}
	p := &progress.Painter{Out: out, Width: func() int { return 40 }}
	p.Paint(progressOf(parseStatus(t, `{"state":"starting","rack":"r2",`+missing(32)+`}`)))
	first := out.String()
	out.Reset()
	p.Paint(progress.State{Title: "done", Notes: []string{"a\x1b[31mb"}})
	for _, line := range strings.Split(strings.TrimPrefix(first, "\x1b[J"), "\n") {
		if n := len([]rune(line)); n > 39 {
			t.Errorf("%d characters: %q", n, line)
		}
	}
	if n := strings.Count(first, "\n"); n != 6 || !strings.HasPrefix(out.String(), "\x1b[6A\r\x1b[J") {
		t.Errorf("%d lines, painted over by %q", n, out)
	}
	if !strings.HasSuffix(out.String(), "done\na\\x1b[31mb\n") {
		t.Errorf("got %q", out)
	}
}

// Sleds supply the text of their problems. It must be escaped in both display modes, because
// --causes selects the line mode even on a terminal.
func TestWatchRack_EscapesSledText(t *testing.T) {
	status := parseStatus(t, `{"state":"starting","rack":"r2","problems":[
		{"baseboard":{"part_number":"p","serial_number":"s0"},"problem":"a\u001b[31mb\u009bc\u202ed\ne"}]}`)
	for mode, width := range map[string]func() int{"lines": nil, "bars": func() int { return 80 }} {
		out := &strings.Builder{}
		p := &progress.Painter{Out: out, Width: width}
		p.Paint(progressOf(status))
		if want := `p:s0: a\x1b[31mb\u009bc\u202ed\ne` + "\n"; !strings.HasSuffix(out.String(), want) {
			t.Errorf("%s: got %q, want the suffix %q", mode, out, want)
		}
	}
}
