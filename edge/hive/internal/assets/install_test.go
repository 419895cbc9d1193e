package assets

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"muster/internal/agentconfig"
	"muster/wire"
)

var offline = fakeSource(func(context.Context, string, any, any) error { return wire.ErrSilent })

// equalAssets returns a config with two equal files, two equal texts, and a secret as a file and a
// variable.
func (f *fixture) equalAssets() agentconfig.Spec {
	f.stored["db"] = []byte("hunter22")
	entry := f.file([]byte("same"))
	return f.spec(`"files":{"a":` + entry + `,"b":` + entry + `,"c":{"text":"t"},"d":{"text":"t"},"key":{"secret":"db","version":"x"}},"env":{"DB":{"secret":"db","version":"x"}}`)
}

func (f *fixture) expectEqualAssets(spec agentconfig.Spec) {
	f.t.Helper()
	f.expectFiles("a 500 same", "b 500 same", "c 400 t", "d 400 t", "key 600 hunter22")
	if env, err := f.Env(spec); err != nil || env["DB"] != "hunter22" {
		f.t.Errorf("env %q, %v", env, err)
	}
}

func TestInstall_RestoresWhatTheAgentChanged(t *testing.T) {
	f := newFixture(t)
	spec := f.equalAssets()
	f.deploy(spec)
	for _, text := range []string{"evil", ""} {
		f.write("a", text)
		f.write("c", text)
		f.write("key", text)
		f.expectFiles("a 500 "+text, "b 500 same", "c 400 "+text, "d 400 t", "key 600 "+text)
		f.install(spec, "")
		f.expectEqualAssets(spec)
	}
	in := func(name string) string { return filepath.Join(f.workDir, name) }
	f.must(errors.Join(os.Chmod(in("a"), 0), os.Remove(in("b")), os.Remove(in("c")), os.Symlink("d", in("c")), os.Remove(in("key")), syscall.Mkfifo(in("key"), 0o600)))
	f.install(spec, "")
	f.expectEqualAssets(spec)
}

// large returns contents whose digest is remembered, and whose copy respects the disk's reserve.
func large(fill string) []byte { return bytes.Repeat([]byte(fill), 2*wire.FileChunk) }

func (f *fixture) stat(name string) fs.FileInfo {
	f.t.Helper()
	info, err := os.Lstat(name)
	f.must(err)
	return info
}

func (f *fixture) expectLarge(name, fill string) {
	f.t.Helper()
	if got, err := os.ReadFile(filepath.Join(f.workDir, name)); !bytes.Equal(got, large(fill)) {
		f.t.Errorf("%s has %d bytes that begin with %.8q, want %q: %v", name, len(got), got, fill, err)
	}
}

func TestInstall_CopiesALargeFileOnlyWhenNeeded(t *testing.T) {
	f := newFixture(t)
	entry, web := f.file(large("1")), f.workDir+"/web"
	v1, v2 := f.spec(`"files":{"web":`+entry+`}`), f.spec(`"files":{"web":`+entry+`,"conf":{"text":"c"}}`)
	f.must(f.stage(v1))
	prepared := f.stat(f.path(assetsOf(v1)[0].copyName()))
	f.install(v1, "")
	f.deploy(v2)
	f.digests = &Digests{} // the hive restarts
	if f.install(v2, ""); !os.SameFile(prepared, f.stat(web)) || !prepared.ModTime().Equal(f.stat(web).ModTime()) {
		t.Error("the file was copied again")
	}

	time.Sleep(20 * time.Millisecond) // a tick of the file system's clock
	f.write("web", string(large("2")))
	f.must(os.Chtimes(web, time.Time{}, prepared.ModTime()))
	f.install(v2, "")
	f.expectLarge("web", "1")
}

// installAsLinks leaves what release acf60c8 did: hard links, and no digests of secrets.
func (f *fixture) installAsLinks(spec agentconfig.Spec) {
	f.deploy(spec)
	for _, a := range assetsOf(spec) {
		f.must(os.RemoveAll(f.path(sumPrefix + a.key())))
		if name := filepath.Join(f.workDir, a.Path); a.Path != "" {
			f.must(errors.Join(os.Remove(name), os.Link(f.path(a.key()), name)))
		}
	}
}

func TestInstall_HealsTheStoreOfAnEarlierRelease(t *testing.T) {
	for _, damage := range []string{"evil", ""} {
		f := newFixture(t)
		spec := f.equalAssets()
		f.installAsLinks(spec)
		f.write("a", damage)
		f.write("c", damage)
		f.write("key", damage)
		f.must(os.Remove(f.workDir + "/key")) // no hard link reveals the change
		if _, err := f.Install(spec); f.Has(spec) || !errors.Is(err, errDamaged) {
			t.Errorf("%q: a damaged cache is used: %v", damage, err)
		}
		f.deploy(spec)
		f.expectEqualAssets(spec)
	}
}

func TestInstall_StartsOfflineFromTheStoreOfAnEarlierRelease(t *testing.T) {
	f := newFixture(t)
	spec := f.equalAssets()
	f.installAsLinks(spec)
	f.VerifySecrets(t.Context(), spec, offline)
	f.install(spec, "secret db could not be fetched again")
	f.write("a", "evil")
	f.write("key", "evil")
	f.install(spec, "secret db could not be fetched again")
	f.expectEqualAssets(spec)

	f.VerifySecrets(t.Context(), spec, f.source)
	f.install(spec, "")
}

func TestInstall_OnAFullDisk(t *testing.T) {
	f := newFixture(t)
	one := f.file(large("1"))
	v1, v2 := f.spec(`"files":{"web":`+one+`}`), f.spec(`"files":{"web":`+f.file(large("2"))+`}`)
	f.deploy(v1)
	f.deploy(v2)
	f.freeSpace = func(string) int64 { return 0 }

	f.write("web", string(large("3")))
	f.install(v2, "") // a restart after a crash reuses the space
	f.expectLarge("web", "2")

	if err := f.stage(f.spec(`"files":{"a":` + one + `,"b":` + one + `}`)); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("a version whose files cannot be separate is staged: %v", err)
	}

	f.write("web", "")
	f.must(f.Stage(t.Context(), v1, v2, offline)) // a rollback
	f.install(v1, "too full for a copy of web")
	f.expectLarge("web", "1")

	f.write("web", "evil")
	if _, err := f.Install(v1); f.Has(v1) || !errors.Is(err, errDamaged) {
		t.Errorf("a damaged entry is used: %v", err)
	}
	f.freeSpace = freeSpace
	f.deploy(v1)
	f.expectLarge("web", "1")
}

// Each case runs v1, v2, and v1 again. The agent's data survives, and returns to its path.
func TestInstall_MovesObstaclesAsideAndBack(t *testing.T) {
	for name, c := range map[string]struct {
		v1, data, v2 string // the path of each version's file, and of what v1 writes
		moved        string // where the data is under v2
	}{
		"directory for a file":         {"conf/main", "conf/lock", "conf", ".muster-moved-1-conf/lock"},
		"file for a directory":         {"web", "conf", "conf/sub/main", ".muster-moved-1-conf"},
		"file at a newly shipped path": {"web", "var/db", "var/db", ".muster-moved-1-db"},
		"longest name":                 {"web", strings.Repeat("n", 255), strings.Repeat("n", 255), ".muster-moved-1-" + strings.Repeat("n", 50)},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			shipping := func(path string) agentconfig.Spec {
				return f.spec(fmt.Sprintf(`"files":{%q:{"text":"shipped"}}`, path))
			}
			f.deploy(shipping(c.v1))
			f.write(c.data, "data")
			for range 2 {
				f.must(f.stage(shipping(c.v2)))
				f.install(shipping(c.v2), "in the way of the file "+c.v2)
				f.install(shipping(c.v2), "")
				f.expectFiles(c.moved+" 600 data", c.v2+" 400 shipped")
				f.install(shipping(c.v1), "back to")
				f.expectFiles(c.data+" 600 data", c.v1+" 400 shipped")
			}
		})
	}
}

func TestInstall_OverwritesNothingThatWasMovedAside(t *testing.T) {
	f := newFixture(t)
	spec := f.spec(`"files":{"conf":{"text":"c"}}`)
	f.deploy(spec)
	for _, n := range []string{"1", "2"} {
		f.must(os.Remove(f.workDir + "/conf"))
		f.write("conf/lock", n)
		f.install(spec, "moved conf to .muster-moved-"+n+"-conf")
	}
	f.install(agentconfig.Spec{}, "moved .muster-moved-2-conf back")
	f.expectFiles(".muster-moved-1-conf/lock 600 1", "conf/lock 600 2")
}

func TestInstall_FollowsOnlyLinksToItsOwnDirectories(t *testing.T) {
	f := newFixture(t)
	spec := f.spec(`"files":{"current/a":{"text":"a"},"dangling/b":{"text":"b"},"c":{"text":"c"}}`)
	f.must(f.stage(spec))
	f.write("real/db", "data")
	f.must(errors.Join(os.Symlink("real", f.workDir+"/current"), os.Symlink("nowhere", f.workDir+"/dangling"), os.Symlink("real/db", f.workDir+"/c")))
	f.install(spec, "moved dangling to")
	f.expectFiles("c 400 c", "dangling/b 400 b", "real/a 400 a", "real/db 600 data")
}

func TestInstall_WritesToReadOnlyDirectories(t *testing.T) {
	f := newFixture(t)
	f.deploy(f.spec(`"files":{"conf/a":{"text":"1"},"conf/old":{"text":"1"}}`))
	f.write("cache/x", "data")
	for _, dir := range []string{"conf", "cache", "."} {
		f.must(os.Chmod(filepath.Join(f.workDir, dir), 0o500))
	}
	spec := f.spec(`"files":{"conf/a":{"text":"2"},"cache":{"text":"2"}}`)
	f.must(f.stage(spec))
	f.install(spec, "moved cache")
	f.expectFiles(".muster-moved-1-cache/x 600 data", "cache 400 2", "conf/a 400 2")
	for _, dir := range []string{".", "conf", ".muster-moved-1-cache"} {
		if mode := f.stat(filepath.Join(f.workDir, dir)).Mode().Perm(); mode != 0o500 {
			t.Errorf("%s has the mode %o", dir, mode)
		}
		f.must(os.Chmod(filepath.Join(f.workDir, dir), 0o700)) // for the cleanup
	}
}
