package hive

import (
	"bytes"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"muster/runtime/disk"
	"muster/wire"
)

func TestOffline_StopsWhatItStartedAndTheTruthDoesNotName(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		s := &scenario{runnerPlan(), start}
		s.adopt("ran", 5, start)
		if err := s.setCachedDeclaration(5, declared("kept:up moved:up ran:up old:destroyed")); err != nil {
			t.Fatal(err)
		}
		if did := s.applyDue(); did != "kept:up moved:up ran:up" || !s.report(start).FromStore {
			t.Errorf("from the store it does %q", did)
		}
		want := "moved:offline"
		if borrowed := s.startedOffline; restarts {
			s.plan, want = runnerPlan(), "kept:up moved:offline"
			s.restoreOffline(borrowed)
			s.adopt("ran", 5, start)
		}
		mustDeclare(t, s.plan, 6, "kept:up")
		if did := s.applyDue(); did != want || len(s.startedOffline) > 0 || s.report(start).FromStore || reports(s.plan) != "kept:unknown ran:unknown" {
			t.Errorf("restarts %t: it does %q, reports %s, owes %v", restarts, did, reports(s.plan), s.startedOffline)
		}
	}
}

// The agent was created anew after revision 7. What is here is destroyed only if it is from before, whatever was kept or reported.
func TestOffline_TellsAnAgentFromTheFormerOne(t *testing.T) {
	for noted, want := range map[uint64]string{5: "a:destroyed", 8: ""} {
		s := &scenario{runnerPlan(), start}
		s.adopt("a", noted, time.Time{})
		if err := s.setCachedDeclaration(5, declared("a:up")); err != nil {
			t.Fatal(err)
		}
		s.applyDue()
		s.loadLastReport(wire.Report{Before: map[string]uint64{"a": 5}})
		if err := s.setDeclaration(8, []byte(`{"agents":{"a":{"state":"up","replaces":7}}}`)); err != nil || s.applyDue() != want {
			t.Errorf("noted at %d: it does not do %q, %v", noted, want, err)
		}
	}
}

func TestFolder_KeepsOnlyWhatIsWhole(t *testing.T) {
	dir, said := t.TempDir(), &logBuffer{}
	log := slog.New(slog.NewTextHandler(said, nil))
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
		t.Errorf("a full disk is not said once: %q", f.problem())
	}
	if k, err := readCacheFile(f.file); err != nil || k.Revision != 5 || k.Record != string(declared("a:up")) {
		t.Errorf("on a full disk it has %+v, %v", k, err)
	}
	if ok(os.Remove(f.file + disk.Unfinished)); !f.save() || f.problem() != "" {
		t.Errorf("with room again: %q", f.problem())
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
		if ok(err); f.Revision != 0 || strings.Count(said.String(), "damaged") != i+1 {
			t.Errorf("%q is taken for %+v", damaged, f.savedState)
		}
		ok(f.lock.Close())
	}
}
