package hive

import (
	"bytes"
	"log/slog"
	"os"
	"strings"
	"testing"

	"muster/runtime/disk"
)

func TestStore_SurvivesAFullDiskAndIgnoresADamagedFile(t *testing.T) {
	dir, logs := t.TempDir(), &logBuffer{}
	log := slog.New(slog.NewTextHandler(logs, nil))
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	f, err := openStore(dir, "h1", log)
	ok(err)
	f.setDeclaration(5, declared("a:up"), start)
	f.save()
	ok(os.Symlink("/dev/full", f.file+disk.Unfinished))
	if f.setDeclaration(6, declared("a:offline"), start); !f.save() || f.problem() == "" || f.save() {
		t.Errorf("a full disk is not reported exactly once: %q", f.problem())
	}
	if k, err := readCacheFile(f.file); err != nil || k.Revision != 5 || k.Record != string(declared("a:up")) {
		t.Errorf("on a full disk, the file holds %+v, %v", k, err)
	}
	if ok(os.Remove(f.file + disk.Unfinished)); !f.save() || f.problem() != "" {
		t.Errorf("after space was freed: %q", f.problem())
	}
	ok(f.lock.Close())
	if _, err := openStore(dir, "h2", log); err == nil || !strings.Contains(err.Error(), "belongs to hive h1") {
		t.Errorf("another hive: %v", err)
	}
	whole, err := os.ReadFile(f.file)
	ok(err)
	for i, damaged := range [][]byte{nil, whole[:len(whole)/2], bytes.Replace(whole, []byte("offline"), []byte("up"), 1)} {
		ok(os.WriteFile(f.file, damaged, 0o600))
		f, err := openStore(dir, "h1", log)
		if ok(err); f.Revision != 0 || strings.Count(logs.String(), "damaged") != i+1 {
			t.Errorf("the damaged file %q is loaded as %+v", damaged, f.savedState)
		}
		ok(f.lock.Close())
	}
}
