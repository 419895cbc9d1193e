package runner

import (
	"os"
	"strings"
	"testing"
	"time"

	"muster/edge/hive/internal/lines"
	"muster/edge/internal/process"
	"muster/wire"
)

func TestOutput_ReturnsAfterTheLogIsRemoved(t *testing.T) {
	t.Parallel()
	for name, remove := range map[string]func(r *fixture, log string){
		"deleted":            func(r *fixture, log string) { r.must(os.Remove(log)) },
		"renamed":            func(r *fixture, log string) { r.must(os.Rename(log, log+".old")) },
		"while no hive runs": func(r *fixture, log string) { r.Close(); r.must(os.Remove(log)); r.open(r.Dir) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newFixture(t)
			first := r.apply(wire.Up, script(sleeps))
			log := r.agent("a").output.file
			stdout, err := os.OpenFile(process.File(first.PID, "fd/1"), os.O_RDWR|os.O_APPEND, 0)
			r.must(err)
			defer stdout.Close()
			remove(r, log)
			o := &r.agent("a").output
			for _, text := range []string{"one\n", strings.Repeat("two\n", maxLogBytes/2), "three\n"} {
				_, err = stdout.WriteString(text)
				r.must(err)
				o.rotate()
				if last := lines.Quote(o.runTail(time.Now()), false); last != strings.Fields(text[:min(6, len(text))])[0] || overLimit(stdout) || o.size() > maxLogBytes {
					t.Errorf("last line %q, log of %d bytes, sink over the limit: %t", last, o.size(), overLimit(stdout))
				}
			}
		})
	}
}

func TestOutput_KeepsLinesWrittenWithoutAppend(t *testing.T) {
	t.Parallel()
	r, o := &fixture{t: t}, &output{file: t.TempDir() + "/a.log"}
	appending, _, err := o.open()
	r.must(err)
	defer appending.Close()
	positioned, err := os.OpenFile(o.file, os.O_WRONLY, 0)
	r.must(err)
	defer positioned.Close()
	write := func(f *os.File, text string, rotates bool) {
		t.Helper()
		_, err := f.WriteString(text)
		if r.must(err); o.rotate() != rotates {
			t.Fatalf("after %d bytes: rotated is %t", len(text), !rotates)
		}
	}
	flood := strings.Repeat("x\n", maxLogBytes+1)
	for range 2 {
		write(positioned, flood, true)
		write(appending, "one\n", false)
		write(positioned, "two\n", false)
		log, _ := tail(o.file, 0, maxLogBytes)
		if kept, _ := os.ReadFile(o.file + rotatedSuffix); string(log) != "one\ntwo\n" || string(kept) != flood[:maxLogBytes] {
			t.Errorf("log %.20q, older part %.20q", log, kept)
		}
	}
}
