package scaffold

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"muster/cmd/muster/cli"
)

// The commands of docs/functions.md, which the acceptance tests run, build and test a new module.

func TestLibraryModules(t *testing.T) {
	args := []string{"list", "-deps", "-f", "{{with .Module}}{{if not .Main}}{{.Path}}{{end}}{{end}}"}
	for _, p := range libraryPackages {
		args = append(args, "muster/"+p)
	}
	var needed []string
	for _, system := range []string{"linux", "darwin", "windows"} {
		list := exec.Command("go", args...)
		list.Env, list.Stderr = append(os.Environ(), "GOOS="+system), os.Stderr
		out, err := list.Output()
		if err != nil {
			t.Fatal(err)
		}
		needed = append(needed, strings.Fields(string(out))...)
	}
	if slices.Sort(needed); !slices.Equal(slices.Compact(slices.Clone(needed)), libraryModules) {
		t.Errorf("set libraryModules to %s", slices.Compact(needed))
	}
}

func TestMusterFlagSetsTheReplacement(t *testing.T) {
	checkout, err := filepath.Abs("../../../..")
	if err != nil {
		t.Fatal(err)
	}
	for flag, want := range map[string]string{
		"":       "./third_party/muster",
		checkout: strconv.Quote(checkout),
		"https://git.example.org/team/muster.git@v0.3.0": "git.example.org/team/muster.git v0.3.0",
	} {
		t.Chdir(t.TempDir())
		if err := (function{Name: "shop", Muster: flag}).Run(cli.Streams{Out: io.Discard}); err != nil {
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
		{Name: "../shop"}, {Name: "Shop"}, {Name: "status"},
		{Name: "shop", Muster: "."}, {Name: "shop", Muster: "git.example.org/muster.git"}, {Name: "shop", Muster: "a.org/m@v1\nreplace b => c"},
	} {
		err := c.Run(cli.Streams{Out: io.Discard})
		if written, _ := os.ReadDir("."); err == nil || len(written) > 0 {
			t.Errorf("%q: got %v, and wrote %v", c, err, written)
		}
	}
}
