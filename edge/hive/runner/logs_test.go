package runner

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"muster/wire"
)

// logFixture is a runner with the log of the agent "a", which the test writes.
type logFixture struct {
	*Runner
	t   *testing.T
	log *os.File
}

func newLogFixture(t *testing.T) logFixture {
	r := &Runner{Options: Options{Dir: t.TempDir()}, agents: map[string]*agent{}}
	log, _, err := r.agent("a").output.open()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { log.Close() })
	return logFixture{r, t, log}
}

func (f logFixture) read(q wire.LogQuery) wire.Logs {
	f.t.Helper()
	logs, err := f.Logs("a", q)
	if err != nil {
		f.t.Fatal(err)
	}
	return logs
}

func TestLogs_Tail(t *testing.T) {
	f := newLogFixture(t)
	fmt.Fprint(f.log, "one\n\ntwo\n\xffthree")
	for lines, want := range map[int]string{0: "", 1: "\uFFFDthree", 3: "\ntwo\n\uFFFDthree", 9: "one\n\ntwo\n\uFFFDthree"} {
		if got := f.read(wire.LogQuery{Tail: &lines}); got.Text != want || got.Skipped {
			t.Errorf("%d lines: %+v", lines, got)
		}
	}
	if _, err := f.Logs("../a", wire.LogQuery{}); err == nil {
		t.Error("a path was accepted as a name")
	}
}

func TestLogs_FollowAcrossARotation(t *testing.T) {
	f := newLogFixture(t)
	fmt.Fprint(f.log, strings.Repeat("a line of the flood\n", maxLogBytes/20+1))
	flood := f.read(wire.LogQuery{Tail: new(1 << 30)})
	if !flood.Skipped || len(flood.Text) > wire.LogBytesMax || !strings.HasPrefix(flood.Text, "a line") {
		t.Errorf("skipped %t, %d bytes that begin with %.20q", flood.Skipped, len(flood.Text), flood.Text)
	}
	fmt.Fprintln(f.log, "before")
	if !f.agent("a").output.rotate() {
		t.Fatal("the log was not rotated")
	}
	fmt.Fprintln(f.log, "after")
	followed := f.read(wire.LogQuery{After: flood.Next})
	if followed.Text != "before\nafter\n" || followed.Skipped {
		t.Errorf("followed: %+v", followed)
	}
	if got := f.read(wire.LogQuery{After: followed.Next}); got.Text != "" || got.Next != followed.Next {
		t.Errorf("without new output: %+v", got)
	}
	if got := f.read(wire.LogQuery{Tail: new(2)}); got.Text != "before\nafter\n" {
		t.Errorf("tail: %+v", got)
	}
	for _, position := range []string{"nonsense", "0.-9223372036854775808", "1.-1"} {
		if got := f.read(wire.LogQuery{After: position}); !got.Skipped {
			t.Errorf("the invalid position %s: %+v", position, got)
		}
	}
	if got := f.read(wire.LogQuery{After: "1.9223372036854775807"}); got.Next != followed.Next {
		t.Errorf("a position after the end: %+v", got)
	}
}

func TestLogs_CutOnlyBetweenCharacters(t *testing.T) {
	f := newLogFixture(t)
	fmt.Fprint(f.log, "a"+"😀"[:1])
	logs := f.read(wire.LogQuery{})
	shown := logs.Text
	follow := func(written string) {
		fmt.Fprint(f.log, written)
		logs = f.read(wire.LogQuery{After: logs.Next})
		shown += logs.Text
	}
	follow("😀"[1:3])
	if follow("😀"[3:] + "b"); shown != "a😀b" {
		t.Errorf("a character in three parts: %q", shown)
	}

	follow(strings.Repeat("€", maxLogBytes/3+1) + "€"[:1])
	for what, got := range map[string]wire.Logs{"follow": logs, "tail": f.read(wire.LogQuery{})} {
		if !got.Skipped || got.Text == "" || strings.Trim(got.Text, "€") != "" {
			t.Errorf("%s of a long line: skipped %t, with %.20q", what, got.Skipped, strings.ReplaceAll(got.Text, "€", ""))
		}
	}

	if shown = ""; !f.agent("a").output.rotate() {
		t.Fatal("the log was not rotated")
	}
	follow("€"[1:2])
	if follow("€"[2:]); shown != "€" {
		t.Errorf("a character across a rotation: %q", shown)
	}
}
