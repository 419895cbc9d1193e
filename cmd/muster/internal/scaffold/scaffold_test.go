package scaffold

import (
	"io"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"muster/cmd/muster/cli"
	"muster/internal/source"
	"muster/internal/testing/checkout"
)

// The commands of docs/functions.md, which the acceptance tests run, build and test a new module.

// libraryPackages are the packages that a function imports.
var libraryPackages = []string{"fn", "fn/fntest", "client"}

// The binary embeds what a function needs in order to build on any system, and no tests.
func TestEmbeddedSources(t *testing.T) {
	embedded, err := librarySources(source.Files)
	if err != nil {
		t.Fatal(err)
	}
	needed := []string{"go.mod", "go.sum", "LICENSE"}
	for _, name := range listLibrary(t, `{{range .GoFiles}}{{$.ImportPath}}/{{.}} {{end}}{{range .IgnoredGoFiles}}{{$.ImportPath}}/{{.}} {{end}}`) {
		if name, isOwn := strings.CutPrefix(name, "muster/"); isOwn && !strings.HasSuffix(name, "_test.go") {
			needed = append(needed, name)
		}
	}
	slices.Sort(needed)
	if diff := cmp.Diff(slices.Sorted(maps.Keys(embedded)), needed); diff != "" {
		t.Errorf("change the patterns in source.go (-remove +add):\n%s", diff)
	}
}

func TestLibraryModules(t *testing.T) {
	if needed := listLibrary(t, "{{with .Module}}{{if not .Main}}{{.Path}}{{end}}{{end}}"); !slices.Equal(needed, libraryModules) {
		t.Errorf("set libraryModules to %s", needed)
	}
}

// listLibrary returns the distinct words that `go list` prints for libraryPackages and their imports.
func listLibrary(t *testing.T, format string) []string {
	args := []string{"list", "-deps", "-f", format}
	for _, p := range libraryPackages {
		args = append(args, "muster/"+p)
	}
	var needed []string
	for _, system := range []string{"linux", "darwin", "windows"} {
		list := checkout.Go(args...)
		list.Env, list.Stderr = append(os.Environ(), "GOOS="+system), os.Stderr
		out, err := list.Output()
		if err != nil {
			t.Fatal(err)
		}
		needed = append(needed, strings.Fields(string(out))...)
	}
	slices.Sort(needed)
	return slices.Compact(needed)
}

func TestMusterFlagSetsTheReplacement(t *testing.T) {
	root := checkout.Root()
	for flag, want := range map[string]string{
		"":   "./third_party/muster",
		root: strconv.Quote(root),
		"https://git.example.org/team/muster.git@v0.3.0": "git.example.org/team/muster.git v0.3.0",
	} {
		t.Chdir(t.TempDir())
		if err := (function{Name: "shop", Lang: "go", Muster: flag}).Run(cli.Streams{Out: io.Discard}); err != nil {
			t.Fatal(err)
		}
		goMod, _ := os.ReadFile("shop/go.mod")
		if _, err := os.Stat("shop/third_party"); !strings.HasSuffix(string(goMod), "replace muster => "+want+"\n") || (err == nil) != (flag == "") {
			t.Errorf("--muster %q: the copy: %v; go.mod:\n%s", flag, err, goMod)
		}
	}
}

func TestBadInputWritesNothing(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, c := range []function{
		{Name: "../shop", Lang: "go"}, {Name: "Shop"}, {Name: "status"},
		{Name: "shop", Lang: "go", Muster: "."}, {Name: "shop", Muster: "git.example.org/muster.git"}, {Name: "shop", Muster: "a.org/m@v1\nreplace b => c"},
	} {
		err := c.Run(cli.Streams{Out: io.Discard})
		if written, _ := os.ReadDir("."); err == nil || len(written) > 0 {
			t.Errorf("%q: got %v, and wrote %v", c, err, written)
		}
	}
}
