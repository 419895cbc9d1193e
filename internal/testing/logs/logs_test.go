package logs

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

type failedTest struct {
	testing.TB
	output string
}

func (*failedTest) Failed() bool { return true }
func (*failedTest) Name() string { return "TestCluster/a node/dies" }

func (f *failedTest) Logf(format string, args ...any) { f.output += fmt.Sprintf(format, args...) }

func TestKeep(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TEST_LOGS", dir)
	long := "first line\n" + strings.Repeat("x", shownBytes) + "last line"

	failed := &failedTest{TB: t}
	Keep(t, "a passing test's node", long)
	Keep(failed, "n1", long)
	Keep(failed, "n2", "short")

	files, err := os.ReadDir(dir)
	if err != nil || len(files) != 1 {
		t.Fatalf("got the files %v (%v), want one", files, err)
	}
	path := dir + "/" + files[0].Name()
	kept, err := os.ReadFile(path)
	if err != nil || string(kept) != "==== n1\n"+long+"\n==== n2\nshort\n" {
		t.Errorf("kept %q (%v), want both logs whole", kept, err)
	}
	if strings.Contains(failed.output, "first line") || !strings.Contains(failed.output, "last line") || !strings.Contains(failed.output, path) {
		t.Errorf("the output is %q, want the log's end and the file's path", failed.output)
	}
}
