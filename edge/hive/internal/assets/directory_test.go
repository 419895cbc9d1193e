package assets

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"muster/internal/agentconfig"
	"muster/internal/dirarchive"
	"muster/wire"
)

// directory stores an archive and returns its entry. Each entry is "name=text", "name*text" for an
// executable, "name>target" or "name/".
func (f *fixture) directory(entries ...string) string {
	dir := f.t.TempDir()
	for _, e := range entries {
		at := strings.IndexAny(e+"/", "=*>")
		if at < 0 {
			f.must(os.MkdirAll(filepath.Join(dir, e), 0o700))
			continue
		}
		name := filepath.Join(dir, e[:at])
		if f.must(os.MkdirAll(filepath.Dir(name), 0o700)); e[at] == '>' {
			f.must(os.Symlink(e[at+1:], name))
		} else {
			f.must(os.WriteFile(name, []byte(e[at+1:]), map[byte]os.FileMode{'=': 0o600, '*': 0o700}[e[at]]))
		}
	}
	var archive bytes.Buffer
	f.must(dirarchive.Write(f.t.Context(), &archive, dir))
	return strings.Replace(f.file(archive.Bytes()), "executable", "directory", 1)
}

func TestDirectory_VersionsKeepTheAgentsData(t *testing.T) {
	for _, at := range []string{"srv/app", "."} {
		f, in := newFixture(t), strings.TrimPrefix(at+"/", "./")
		v1 := f.spec(`"files":{"` + at + `":` + f.directory("run*1", "same=s", "old/a=a", "kind=file", "link>same", "empty/", "conf=shipped") + `,"` + in + `conf":{"text":"own"}}`)
		v2 := f.spec(`"files":{"` + at + `":` + f.directory("run*2", "same=s", "kind/b=b", "link/c=c", "empty=e") + `}`)
		f.deploy(v1)
		f.write(in+"old/data", "mine")
		f.write(in+"run", "damaged")
		first := []string{in + "conf 400 own", in + "kind 400 file", in + "old/a 400 a", in + "old/data 600 mine", in + "run 500 1", in + "same 400 s"}
		f.install(v1, "")
		f.expectFiles(first...)
		same := f.stat(filepath.Join(f.workDir, in, "same"))

		f.deploy(v2)
		f.expectFiles(in+"empty 400 e", in+"kind/b 400 b", in+"link/c 400 c", in+"old/data 600 mine", in+"run 500 2", in+"same 400 s")
		if !os.SameFile(same, f.stat(filepath.Join(f.workDir, in, "same"))) {
			t.Error("an unchanged file was written again")
		}

		f.source = offline
		f.deploy(v1)
		f.expectFiles(first...)
		if target, _ := os.Readlink(filepath.Join(f.workDir, in, "link")); target != "same" || !f.stat(filepath.Join(f.workDir, in, "empty")).IsDir() {
			t.Errorf("the link leads to %q, or the empty directory is missing", target)
		}
		f.deploy(f.spec(`"env":{}`))
		f.expectFiles(in + "old/data 600 mine")
	}
}

func TestDirectory_NothingIsWrittenThroughTheAgentsLinks(t *testing.T) {
	f, outside := newFixture(t), t.TempDir()
	f.write("data/x", "mine")
	f.must(errors.Join(os.Mkdir(filepath.Join(f.workDir, "app"), 0o700), os.Symlink("../data", filepath.Join(f.workDir, "app/a")), os.Symlink(outside, filepath.Join(f.workDir, "app/b"))))
	spec := f.spec(`"files":{"app":` + f.directory("a/x=1", "b/x=2") + `}`)
	f.must(f.stage(spec))
	f.install(spec, "moved app/a to .muster-moved-1-a")
	f.expectFiles("app/a/x 400 1", "app/b/x 400 2", "data/x 600 mine")
	if entries, _ := os.ReadDir(outside); len(entries) > 0 {
		t.Error("a file was unpacked outside")
	}
}

// Stage fails, so that the old process is not stopped.
func TestDirectory_IsCheckedBeforeTheStop(t *testing.T) {
	f := newFixture(t)
	if err := f.stage(f.spec(`"files":{"app":` + strings.Replace(f.file(bytes.Repeat([]byte("x"), 600)), "executable", "directory", 1) + `}`)); err == nil || !strings.Contains(err.Error(), "not an uncompressed tar") {
		t.Errorf("another file as a directory: %v", err)
	}
	spec := f.spec(`"files":{"app":` + f.directory("a=a") + `}`)
	f.must(f.stage(spec))
	f.freeSpace = func(string) int64 { return diskReserve }
	if err := f.stage(spec); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("on a full disk: %v", err)
	}
	f.install(spec, "")
	f.must(f.stage(spec)) // it needs no more space
}

func TestTemplate_IsRenderedAtEachStartAndPrunedWithItsSecret(t *testing.T) {
	f := newFixture(t)
	f.stored["db"] = []byte("hunter22")
	spec := f.spec(`"env":{"P":{"secret":"db","version":"x"}},"files":{"c":{"template":"p={{P}}"}}`)
	f.must(f.stage(spec))
	for _, value := range []string{"one", "hunter22"} {
		spec.Env = map[string]string{"P": value}
		f.install(spec, "")
		f.expectFiles("c 400 p=" + value)
	}
	f.stored["db"] = []byte(`a+b/"c"=`)
	f.must(f.stage(f.spec(`"env":{"P":{"secret":"db","version":"y"}}`)))
	if got := string(f.Redact([]byte(`url a%2Bb%2F%22c%22%3D, json "a+b/\"c\"="`))); got != `url [secret], json "[secret]"` {
		t.Errorf("a template's encodings are redacted as %s", got)
	}
	f.must(f.PruneSecrets(false, nil, func() error { return nil }))
	f.expectFiles()
}

func TestResolve(t *testing.T) {
	f := newFixture(t)
	f.must(os.MkdirAll(f.dir, 0o700))
	spec := f.spec(`"env":{"A":{"service":"db"},"H":{"service":"db","part":"host"}}`)
	answer := func(status string, addresses ...string) Lookup {
		return func(context.Context, string) (a wire.Answer, err error) {
			if status == "" {
				return a, wire.ErrSilent
			}
			for _, address := range addresses {
				a.Backends = append(a.Backends, wire.Backend{Address: address})
			}
			a.Status, a.Complete = status, true
			return a, nil
		}
	}
	for _, lookup := range []Lookup{answer(""), answer(wire.StatusFresh), answer(wire.StatusFresh, ":1")} {
		if _, err := f.Resolve(t.Context(), spec, lookup); err == nil || f.Has(spec) {
			t.Fatal("an agent could start without an address")
		}
	}
	for i, step := range []struct {
		lookup     Lookup
		start      bool
		held, gone string // gone is "?" if the answer is inconclusive
	}{
		{answer(wire.StatusFresh, "b:1", "c:1"), true, "b:1", ""},
		{answer(wire.StatusFresh, "a:1", "b:1"), true, "b:1", ""},
		{answer(wire.StatusFresh), true, "b:1", "has no backend now"},
		{answer(wire.StatusStale), true, "b:1", "?"},
		{answer(wire.StatusFresh, "c:2"), false, "b:1", "a restart gives it c:2"},
		{answer(""), true, "c:2", "?"},
	} {
		held, err := f.Resolve(t.Context(), spec, step.lookup)
		if f.must(err); step.start {
			f.HoldAddresses(spec)
		}
		env, err := f.Env(spec)
		gone, isConclusive := held["db"]
		if !isConclusive {
			gone = "?"
		}
		if err != nil || env["A"] != step.held || env["H"] != step.held[:1] || !strings.HasSuffix(gone, step.gone) || step.gone == "" && gone != "" {
			t.Errorf("step %d: %q, %q, %v", i, env, gone, err)
		}
	}
	f.must(f.prune(agentconfig.Spec{}))
	if f.Has(spec) {
		t.Error("the address outlives the configs that need it")
	}
}
