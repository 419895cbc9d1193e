package manifest

import (
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

// yamlCases maps YAML to the expected JSON, or to "!" and a substring of the expected error.
var yamlCases = map[string]string{
	"z: 1.50\na: [no, True, ~, 2026-01-01, '1', 123456789012345678901]\n80: x": `{"z":1.50,"a":["no",true,null,"2026-01-01","1",123456789012345678901],"80":"x"}`,
	"a: &a {x: 1, y: 2}\nb: {<<: *a, x: 3}":                                    `{"a":{"x":1,"y":2},"b":{"y":2,"x":3}}`,
	"\uFEFF---\r\n# nothing\r\n---\r\na: b\r\n---\r\n":                         `{"a":"b"}`,
	"a: 1\na: 2":      "!line 2: field a appears twice",
	"a: 0755":         "!line 1: this value has no JSON equivalent",
	"a: !secret b":    "!unsupported YAML tag !secret",
	"a: &a [*a, *a]":  "!deeper than",
	"a: &a {<<: *a}":  "!deeper than",
	"a: 1\n---\nb: 2": "!2 documents",
}

func TestJSON(t *testing.T) {
	for text, want := range yamlCases {
		got, err := JSON([]byte(text))
		if wantErr, fails := strings.CutPrefix(want, "!"); fails && !strings.Contains(fmt.Sprint(err), wantErr) || !fails && string(got) != want {
			t.Errorf("%q: %s, %v; want %s", text, got, err, want)
		}
	}
	for _, form := range []string{"a%d: &a%[1]d [*a%d, *a%[2]d]\n", "a%d: &a%[1]d {<<: [*a%d, *a%[2]d]}\n"} {
		text := []byte("a0: &a0 {}\n")
		for i := range 60 {
			text = fmt.Appendf(text, form, i+1, i)
		}
		if _, err := JSON(text); !strings.Contains(fmt.Sprint(err), "larger than") {
			t.Errorf("aliases that double 60 times: %v", err)
		}
	}
}

func FuzzJSON(f *testing.F) {
	for text := range yamlCases {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		if got, err := JSON(text); err == nil && !jsontext.Value(got).IsValid() {
			t.Errorf("no JSON: %s", got)
		}
		Fleet{}.Add("f", text)
	})
}

func TestAdd_Mistakes(t *testing.T) {
	const first = "hive: h1\nagents: {web: {state: up}}\n---\n"
	for text, want := range map[string]string{
		"hive: h2\nagents:\n  web:\n    stat: up":  "f.yaml:7: unknown field agents.web.stat",
		"hive: h2\nagents:\n  web:":                "f.yaml:6: agents.web.state must be",
		"agents: {}":                               "f.yaml:4: hive is required",
		"hive: h2":                                 "f.yaml:4: agents is required",
		"hive: h1\nagents: {web: {state: paused}}": "f.yaml:5: agent web of hive h1 is declared differently in f.yaml:2",
		"hive: h1\ndry_run: true\nagents: {}":      "must agree in dry_run",
		"hive: h2\nagents: a: b":                   "line 5",
	} {
		if got := (Fleet{}).Add("f.yaml", []byte(first+text)); len(got) != 1 || !strings.Contains(got[0].Error(), want) {
			t.Errorf("%q: %v; want %s", text, got, want)
		}
	}
}

func TestEntry_HasAllOfApply(t *testing.T) {
	for f := range reflect.TypeFor[wire.Apply]().Fields() {
		if _, ok := reflect.TypeFor[entry]().FieldByName(f.Name); !ok {
			t.Errorf("a document cannot say %s", f.Name)
		}
	}
}

func TestFind(t *testing.T) {
	t.Chdir(t.TempDir())
	err := errors.Join(os.MkdirAll("f/b", 0o700), os.Mkdir("f/.git", 0o700), os.Mkdir("o", 0o700), os.Symlink("..", "f/b/loop"), os.Symlink("../o", "f/c"))
	for _, file := range []string{"f/a.YML", "f/a.yaml~", "f/README.md", "f/b/x.json", "f/.git/x.json", "o/y.yaml"} {
		err = errors.Join(err, os.WriteFile(file, nil, 0o600))
	}
	if err != nil {
		t.Fatal(err)
	}
	if got, err := Find("f/"); err != nil || !slices.Equal(got, []string{"f/a.YML", "f/b/x.json", "f/c/y.yaml"}) {
		t.Error(got, err)
	}
}
