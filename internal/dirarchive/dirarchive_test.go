package dirarchive

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

func must(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func TestWrite_DependsOnlyOnContents(t *testing.T) {
	dir := t.TempDir()
	in := func(name string) string { return filepath.Join(dir, name) }
	archive := func() string {
		var b bytes.Buffer
		must(t, Write(t.Context(), &b, dir))
		return b.String()
	}
	long := strings.Repeat("ü", 100)
	must(t, os.MkdirAll(in("bin/empty"), 0o700), os.WriteFile(in("bin/run"), []byte("x"), 0o700), os.WriteFile(in(long), nil, 0o600), os.Symlink("../"+long, in("bin/link")))
	first := archive()
	entries, err := List(strings.NewReader(first))
	var got []string
	for _, e := range entries {
		got = append(got, fmt.Sprint(e.Path, " ", e.IsDir, e.Executable, " ", e.Link, first[e.Offset:e.Offset+e.Size]))
	}
	if want := []string{"bin true false ", "bin/empty true false ", "bin/link false false ../" + long, "bin/run false true x", long + " false false "}; err != nil || !slices.Equal(got, want) {
		t.Fatalf("got %q, %v\nwant %q", got, err, want)
	}

	must(t, os.Chtimes(in("bin/run"), time.Time{}, time.Unix(1, 0)), os.Chmod(in("bin/run"), 0o755), os.Chmod(in(long), 0o444), os.MkdirAll(in(".git/objects"), 0o700))
	if archive() != first {
		t.Error("times, other permissions or .git have changed the archive")
	}
	seen := map[string]bool{first: true}
	for i, change := range []func() error{
		func() error { return os.Chmod(in("bin/run"), 0o644) },
		func() error { return os.WriteFile(in("bin/run"), []byte("y"), 0) },
		func() error { return errors.Join(os.Remove(in("bin/link")), os.Symlink("run", in("bin/link"))) },
		func() error { return os.Remove(in("bin/empty")) },
	} {
		if must(t, change()); seen[archive()] {
			t.Errorf("change %d did not change the archive", i)
		}
		seen[archive()] = true
	}
}

func TestWrite_Refuses(t *testing.T) {
	for want, create := range map[string]func(name string) error{
		`the link "x" leads to "../y"`:   func(name string) error { return os.Symlink("../y", name) },
		`the link "x" leads to "/etc"`:   func(name string) error { return os.Symlink("/etc", name) },
		`the link "x" leads to "a/../b"`: func(name string) error { return os.Symlink("a/../b", name) },
		`"x" is not a regular file`:      func(name string) error { return syscall.Mkfifo(name, 0o600) },
		"must not begin with .muster-":   func(name string) error { return os.Mkdir(filepath.Dir(name)+"/.muster-x", 0o700) },
	} {
		dir := t.TempDir()
		must(t, create(filepath.Join(dir, "x")))
		if err := Write(t.Context(), &bytes.Buffer{}, dir); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func archiveOf(t testing.TB, headers ...tar.Header) []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, h := range headers {
		must(t, w.WriteHeader(&h))
	}
	must(t, w.Close())
	return b.Bytes()
}

func TestList_Refuses(t *testing.T) {
	link := func(name, target string) tar.Header {
		return tar.Header{Name: name, Typeflag: tar.TypeSymlink, Linkname: target}
	}
	for want, headers := range map[string][]tar.Header{
		`"../x" is not a path inside`: {{Name: "../x"}},
		`"/x" is not a path inside`:   {{Name: "/x"}},
		`"a" occurs twice, or`:        {link("a", "b"), {Name: "a/x"}},
		`"x" occurs twice`:            {{Name: "x"}, {Name: "./x"}},
		`leads to "a/.."`:             {link("a", "."), link("b", "a/..")},
		`"h" is not a regular file`:   {{Name: "x"}, {Name: "h", Typeflag: tar.TypeLink, Linkname: "x"}},
		"more than 1024 bytes":        {{Name: strings.Repeat("a/", 600) + "x"}},
	} {
		if _, err := List(bytes.NewReader(archiveOf(t, headers...))); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
	if err := (Entry{Path: "x"}).check(MaxEntries + 1); err == nil {
		t.Error("there is no limit on entries")
	}
}

// Whatever is accepted has a directory as each parent, and its contents where it says.
func FuzzList(f *testing.F) {
	f.Add(archiveOf(f, tar.Header{Name: "./", Typeflag: tar.TypeDir}, tar.Header{Name: "./a/b/c"}, tar.Header{Name: "a/l", Typeflag: tar.TypeSymlink, Linkname: "../a"}))
	f.Fuzz(func(t *testing.T, archive []byte) {
		entries, _ := List(bytes.NewReader(archive))
		isDir := map[string]bool{".": true}
		for _, e := range entries {
			if !isDir[path.Dir(e.Path)] || !filepath.IsLocal(e.Path) || e.Link != "" && !filepath.IsLocal(path.Join(path.Dir(e.Path), e.Link)) {
				t.Fatalf("accepted %+v", e)
			}
			if isDir[e.Path] = e.IsDir; e.Checksum != crc32.ChecksumIEEE(archive[e.Offset:e.Offset+e.Size]) {
				t.Fatalf("the contents of %+v are elsewhere", e)
			}
		}
	})
}
