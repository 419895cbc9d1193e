// Package logs keeps the logs of a failed test's servers and commands.
package logs

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// shownBytes is how much of a log's end appears in the test's output.
const shownBytes = 2 << 10

// Keep does nothing unless t has failed. It then shows the end of a log, and appends the whole log to
// a file that is named after the test. Call it from a cleanup. title says whose log it is.
//
// The file is in the directory TEST_LOGS, or else in the temporary directory.
func Keep(t testing.TB, title, log string) {
	t.Helper()
	if !t.Failed() {
		return
	}

	shown := log
	if len(log) > shownBytes {
		shown = "…" + log[len(log)-shownBytes:]
	}

	path := fileOf(t)
	if err := appendTo(path, fmt.Sprintf("==== %s\n%s\n", title, log)); err != nil {
		t.Logf("%s (not kept: %v):\n%s", title, err, shown)
		return
	}
	t.Logf("%s (kept in %s):\n%s", title, path, shown)
}

var unsafeInName = regexp.MustCompile(`[^\w.-]+`)

// fileOf returns the path of a test's file. The process id separates packages and runs.
func fileOf(t testing.TB) string {
	dir := os.Getenv("TEST_LOGS")
	if dir == "" {
		dir = filepath.Join(os.TempDir(), fmt.Sprintf("muster-test-logs-%d", os.Getuid()))
	}
	name := unsafeInName.ReplaceAllString(t.Name(), "-")
	return filepath.Join(dir, fmt.Sprintf("%.200s.%d.log", name, os.Getpid()))
}

func appendTo(path, text string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}

	_, err = file.WriteString(text)
	return errors.Join(err, file.Close())
}
