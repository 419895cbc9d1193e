package runner

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"muster/wire"
)

func TestPruneSecrets_ErasesThemFromAllOutput(t *testing.T) {
	r := newFixture(t)
	entry := filepath.Join(r.Dir, "files", "a", "secret-db.x")
	r.must(os.MkdirAll(filepath.Dir(entry), 0o700))
	r.must(os.WriteFile(entry, []byte("hunter22"), 0o600))
	r.apply(wire.Up, script("echo is $DB.; echo >ready; while [ ! -e exit ]; do sleep 0.01; done; exit 1", `"env":{"DB":{"secret":"db","version":"x"}}`))
	r.waitForFile("ready")
	r.must(os.WriteFile(r.find("a").output.file+rotatedSuffix, []byte("nter22 was cut from hunter22\n"), 0o600))
	if r.must(r.PruneSecrets("a")); !strings.Contains(string(r.Assets("a").Redact([]byte("hunter22"))), "[secret]") {
		t.Fatal("the secret of a running process was deleted")
	}

	r.must(os.WriteFile(filepath.Join(r.workDir("a"), "exit"), nil, 0o600))
	r.waitForExit()
	r.apply(wire.Offline, "")
	if r.must(r.PruneSecrets("a")); os.Remove(entry) == nil {
		t.Error("the secret was kept")
	}
	for failed, want := range map[bool]string{false: "****** was cut from ********\nis ********.\n", true: "is [secret].\n"} {
		if logs, err := r.Logs("a", wire.LogQuery{Failed: failed}); err != nil || logs.Text != want {
			t.Errorf("got %q, %v; want %q", logs.Text, err, want)
		}
	}
}
