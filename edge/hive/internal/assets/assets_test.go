package assets

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"muster/internal/agentconfig"
	"muster/wire"
)

// fixture is a cache and the Muster that it fetches from.
type fixture struct {
	Cache
	t      *testing.T
	source *Source

	mu       sync.Mutex
	stored   map[string][]byte // by digest, or by a secret's name
	requests []string          // the last token of each subject
	failFrom int               // the first chunk that gets no reply; 0 for none
}

// askFunc answers the requests for both secrets and chunks.
type askFunc func(ctx context.Context, subject string, body, reply any) error

func fakeSource(ask askFunc) *Source { return NewSource("h1", ask, ask) }

func (askFunc) Ahead() int { return maxAhead }

func (ask askFunc) Fetch(ctx context.Context, subject string, _ int) ([]byte, error) {
	var data wire.Raw
	err := ask(ctx, subject, nil, &data)
	return data, err
}

func newFixture(t *testing.T) *fixture {
	store := t.TempDir()
	f := &fixture{Cache: CacheOf(store, "web", filepath.Join(store, "agents", "web"), &Digests{}), t: t, stored: map[string][]byte{}}
	f.must(os.MkdirAll(f.workDir, 0o700))
	f.source = fakeSource(func(_ context.Context, subject string, _, reply any) error {
		f.mu.Lock()
		defer f.mu.Unlock()
		tokens := strings.Split(subject, ".")
		data := f.stored[tokens[4]]
		f.requests = append(f.requests, tokens[5])
		if index, err := strconv.Atoi(tokens[5]); err == nil {
			if f.failFrom > 0 && index >= f.failFrom {
				return wire.ErrSilent
			}
			data = data[index*wire.FileChunk : min((index+1)*wire.FileChunk, len(data))]
		}
		*reply.(*wire.Raw) = data
		return nil
	})
	return f
}

// file stores data, and returns its entry.
func (f *fixture) file(data []byte) string {
	digest := asset{File: agentconfig.File{Text: new(string(data))}}.digest()
	f.stored[digest] = data
	return fmt.Sprintf(`{"sha256":%q,"size":%d,"executable":true}`, digest, len(data))
}

func (f *fixture) spec(fields string) agentconfig.Spec {
	f.t.Helper()
	spec, err := agentconfig.Parse(wire.Config(`{"command":["x"],` + fields + `}`))
	f.must(err)
	return spec
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) stage(spec agentconfig.Spec) error {
	return f.Stage(f.t.Context(), spec, agentconfig.Spec{}, f.source)
}

func (f *fixture) deploy(spec agentconfig.Spec) {
	f.t.Helper()
	f.must(f.stage(spec))
	f.install(spec, "")
}

// install checks that the notice contains want, or that there is none if want is "".
func (f *fixture) install(spec agentconfig.Spec, want string) {
	f.t.Helper()
	notice, err := f.Install(spec)
	if f.must(err); !strings.Contains(notice, want) || want == "" && notice != "" {
		f.t.Errorf("the notice is %q, want %q", notice, want)
	}
}

// write does what an agent does: it writes to a file in place, and keeps its mode.
func (f *fixture) write(name, text string) {
	f.t.Helper()
	name, mode := filepath.Join(f.workDir, name), fs.FileMode(0o600)
	if info, err := os.Stat(name); err == nil {
		mode = info.Mode()
		f.must(os.Chmod(name, 0o600))
	}
	f.must(errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(text), 0o600), os.Chmod(name, mode)))
}

// expectFiles checks the agent's directory, given as "path mode contents" for each file.
func (f *fixture) expectFiles(want ...string) {
	f.t.Helper()
	var got []string
	f.must(fs.WalkDir(os.DirFS(f.workDir), ".", func(name string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			info, _ := e.Info()
			text, _ := os.ReadFile(filepath.Join(f.workDir, name))
			got = append(got, fmt.Sprintf("%s %o %s", name, info.Mode(), text))
		}
		return err
	}))
	if !slices.Equal(got, want) {
		f.t.Errorf("the agent has %q, want %q", got, want)
	}
}

func TestVersions(t *testing.T) {
	f := newFixture(t)
	f.stored["db"] = []byte("hunter22\n")
	v1 := f.spec(`"files":{"web":` + f.file([]byte("one")) + `,"conf/a":{"text":"a"},"key":{"secret":"db","version":"x"},"mine":{"text":"m"}}`)
	v2 := f.spec(`"files":{"web":` + f.file([]byte("two")) + `,"conf":{"text":"c"}},"env":{"DB":{"secret":"db","version":"x"}}`)
	f.deploy(v1)
	f.must(errors.Join(os.Remove(f.workDir+"/mine"), os.WriteFile(f.workDir+"/mine", []byte("data"), 0o600)))

	f.must(f.stage(v2))
	f.expectFiles("conf/a 400 a", "key 600 hunter22\n", "mine 600 data", "web 500 one") // staging changes nothing
	f.install(v2, "")
	f.expectFiles("conf 400 c", "mine 600 data", "web 500 two")
	if env, err := f.Env(v2); err != nil || env["DB"] != "hunter22" {
		t.Errorf("env %q, %v", env, err)
	}

	f.requests = nil
	f.must(f.stage(v1))
	if f.install(v1, "moved mine to"); f.requests != nil {
		t.Errorf("the rollback requested %v", f.requests)
	}
	v3 := f.spec(`"files":{"web":` + f.file([]byte("three")) + `}`)
	f.must(f.stage(v3))
	f.install(v3, "back to mine")
	if !f.Has(v1) || f.Has(v2) {
		t.Error("the cache does not hold exactly the previous version")
	}
	f.install(agentconfig.Spec{}, "")
	f.expectFiles("mine 600 data")
}

func TestStage_DoesNotHideALostDirectory(t *testing.T) {
	f := newFixture(t)
	f.must(os.Remove(f.workDir))
	f.must(f.stage(f.spec(`"files":{"a":{"text":"a"}}`)))
	if _, err := os.Stat(f.workDir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the agent's directory: %v", err)
	}
}

func TestDownloadResumes(t *testing.T) {
	f, data := newFixture(t), bytes.Repeat([]byte("0123456"), 3*wire.FileChunk/7+100)
	spec := f.spec(`"files":{"web":` + f.file(data) + `}`)
	f.failFrom = 2
	if err := f.stage(spec); err == nil || !strings.Contains(err.Error(), "cannot fetch file web: the function file does not reply") || f.Has(spec) {
		t.Fatal(err)
	}
	f.mu.Lock() // a request of the failed attempt may still be running
	f.failFrom, f.requests = 0, nil
	f.mu.Unlock()
	f.deploy(spec)
	f.mu.Lock()
	defer f.mu.Unlock()
	if got, _ := os.ReadFile(f.workDir + "/web"); !bytes.Equal(got, data) || slices.Contains(f.requests, "0") || slices.Contains(f.requests, "1") {
		t.Errorf("%d of %d bytes after the requests %v", len(got), len(data), f.requests)
	}
}

func TestEarlyCopy(t *testing.T) {
	f, data := newFixture(t), bytes.Repeat([]byte("0123456"), 3*wire.FileChunk/7+100)
	spec := f.spec(`"files":{"web":` + f.file(data) + `}`)
	a := assetsOf(spec)[0]
	data[0]++
	if err := f.stage(spec); err == nil || !strings.Contains(err.Error(), "SHA-256") {
		t.Fatal(err)
	}
	if left, _ := os.ReadDir(f.dir); len(left) > 0 {
		t.Errorf("after a wrong digest, the cache keeps %v", left)
	}
	data[0]--
	f.must(f.Cache.stage(t.Context(), a, f.source, true))
	if got, _ := os.ReadFile(f.path(a.copyName())); !bytes.Equal(got, data) || !f.isCopy(f.path(a.copyName()), a) {
		t.Errorf("the download left a copy of %d bytes, want %d", len(got), len(data))
	}
	f.freeSpace = func(string) int64 { return diskReserve + a.Size*3/2 }
	if f.hasSpaceTwice(spec) {
		t.Error("an early copy may take the space of a download")
	}
}

func TestWrongDigest(t *testing.T) {
	f := newFixture(t)
	spec := f.spec(`"files":{"web":` + f.file([]byte("right")) + `}`)
	copy(f.stored[spec.Files[0].SHA256], "wrong")
	if err := f.stage(spec); err == nil || !strings.Contains(err.Error(), "SHA-256") {
		t.Fatal(err)
	}
	if left, _ := os.ReadDir(f.dir); len(left) > 0 {
		t.Errorf("the cache keeps %v", left)
	}
	copy(f.stored[spec.Files[0].SHA256], "right")
	f.deploy(spec)
	f.expectFiles("web 500 right")
}

func TestFullDisk(t *testing.T) {
	if _, err := os.Stat("/dev/full"); err != nil {
		t.Skip(err)
	}
	f := newFixture(t)
	spec := f.spec(`"files":{"web":` + f.file([]byte("program")) + `}`)
	partial := f.path(assetsOf(spec)[0].key() + partialSuffix)
	f.must(errors.Join(os.MkdirAll(f.dir, 0o700), os.Symlink("/dev/full", partial)))
	if err := f.stage(spec); !errors.Is(err, syscall.ENOSPC) || f.Has(spec) {
		t.Errorf("got %v", err)
	}
	f.deploy(spec) // the partial file is gone

	if err := f.checkSpace(1 << 60); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("space for an exabyte: %v", err)
	}
}

func TestInstallStaysInTheDirectory(t *testing.T) {
	f, outside := newFixture(t), t.TempDir()
	spec := f.spec(`"files":{"conf/a":{"text":"a"}}`)
	f.must(f.stage(spec))
	f.must(os.Symlink(outside, f.workDir+"/conf"))
	f.install(spec, "moved conf to .muster-moved-1-conf")
	f.expectFiles("conf/a 400 a")
	if left, _ := os.ReadDir(outside); len(left) > 0 {
		t.Error("installed a file through a link to another directory")
	}
}

func TestSecrets(t *testing.T) {
	f := newFixture(t)
	f.stored["key"], f.stored["binary"] = []byte("{\n  \"token\": \"abcdef\"\n}\n"), []byte("hunter22\x00")
	f.deploy(f.spec(`"files":{"key":{"secret":"key","version":"x"}}`))
	for text, want := range map[string]string{`read {"token": "abcdef"}`: "read {[secret]}", `cut "token": "abc`: "cut [secret]", `abcdef" was cut`: "[secret] was cut"} {
		if got := string(f.Redact([]byte(text))); got != want {
			t.Errorf("redacted: %s, want %s", got, want)
		}
	}
	for fields, want := range map[string]string{
		`"env":{"A":{"secret":"binary","version":"x"}}`: "contains a NUL byte",
		`"env":{"A":{"secret":"typo"}}`:                 "secret typo: it did not exist",
	} {
		if err := f.stage(f.spec(fields)); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter22") {
			t.Errorf("%s: %v", fields, err)
		}
	}
}
