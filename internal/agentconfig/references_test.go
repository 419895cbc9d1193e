package agentconfig

import (
	"slices"
	"strings"
	"testing"

	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

const (
	digest     = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"
	withAssets = `{"command":["./web"],"env":{"DB":{"secret":"db"},"V":"1"},"files":{"web":{"sha256":"` + digest + `","size":4,"executable":true},
		"conf/a":{"text":""},"key":{"secret":"tls","version":"t1"}}}`
)

func TestParse_Assets(t *testing.T) {
	s, err := Parse(withAssets)
	if err != nil || len(s.Files) != 3 || s.EnvSecrets["DB"].Name != "db" || len(s.Env) != 1 || s.Unknown != nil {
		t.Fatalf("%+v, %v", s, err)
	}
	if text, key, web := s.Files[0], s.Files[1], s.Files[2]; text.Text == nil || key.Secret != (SecretRef{"tls", "t1"}) || web.SHA256 != digest || web.Size != 4 || !web.Executable {
		t.Errorf("%+v", s.Files)
	}
}

func TestParse_RejectsInvalidFiles(t *testing.T) {
	for files, want := range map[string]string{
		`{"../x":{"text":""}}`:                                "inside the agent's directory",
		`{"/etc/passwd":{"text":""}}`:                         "inside the agent's directory",
		`{"a/../../x":{"text":""}}`:                           "inside the agent's directory",
		`{".":{"text":""}}`:                                   "inside the agent's directory",
		`{"":{"text":""}}`:                                    "inside the agent's directory",
		`{".muster-link":{"text":""}}`:                        "must not begin",
		`{"a":{"text":""},"a/b":{"text":""}}`:                 "config.files.a/b is below another file",
		`{"a":{}}`:                                            "exactly one of",
		`{"a":"text"}`:                                        "exactly one of",
		`{"a":{"text":"","secret":"s"}}`:                      "exactly one of",
		`{"a":{"text":"","mode":"0644"}}`:                     "exactly one of",
		`{"a":{"sha256":"` + digest + `"}}`:                   "exactly one of",
		`{"a":{"sha256":"../x","size":1}}`:                    "config.files.a.sha256",
		`{"a":{"sha256":"` + digest + `","size":1073741825}}`: "config.files.a.size",
		`{"a":{"secret":"../x"}}`:                             "config.files.a.secret",
		`{"a":{"secret":"s","version":"../x"}}`:               "config.files.a.secret",
		`{"a":{"from":"build/a"}}`:                            "only with muster apply",
		`{"a":{"text":""}},"dir":"/srv"`:                      `cannot be combined with "dir"`,
	} {
		if _, err := Parse(wire.Config(`{"command":["x"],"files":` + files + `}`)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", files, err, want)
		}
	}
}

// Released hives ignored "files", so configs that use the name for something else still run.
func TestParse_OtherUsesOfFiles(t *testing.T) {
	if s, err := Parse(`{"command":["x"],"files":["a"]}`); err != nil || !strings.Contains(s.Warning(), "ignored") {
		t.Errorf("%q, %v", s.Warning(), err)
	}
	if s, err := Parse(`{"files":{"a":1}}`); err != nil || s.Command != nil {
		t.Errorf("%+v, %v", s, err)
	}
}

func TestPin(t *testing.T) {
	if got := Unpinned(withAssets); !slices.Equal(got, []string{"db"}) {
		t.Errorf("unpinned: %v", got)
	}
	pinned := Pin(withAssets, map[string]string{"db": "d1", "tls": "t2"})
	if s, _ := Parse(pinned); s.EnvSecrets["DB"].Version != "d1" || s.Files[1].Secret.Version != "t1" {
		t.Errorf("pinned: %s", pinned)
	}
	if got := Pin(withAssets, nil); got != withAssets {
		t.Errorf("pinning no secret rewrote the config: %s", got)
	}
	const patch = `{"files":{"k":{"secret":"db","text":null}}}`
	if got := Pin(patch, map[string]string{"db": "d1"}); got != `{"files":{"k":{"secret":"db","text":null,"version":"d1"}}}` {
		t.Errorf("pinned patch: %s", got)
	}
}

func TestSatisfies(t *testing.T) {
	const requested = `{"env":{"A":{"secret":"a"}}}`
	for stored, want := range map[wire.Config]bool{
		`{"env":{"A":{"secret":"a","version":"1"}}}`:                      true,
		`{"env":{"A":{"secret":"a","version":"1"}},"muster_restart":"x"}`: true,
		`{"env":{"A":{"secret":"b","version":"1"}}}`:                      false,
		`{"env":{"A":{"secret":"a","version":"1"},"B":"1"}}`:              false,
		requested: false, // the secret did not exist then
	} {
		if got := Satisfies(stored, requested); got != want {
			t.Errorf("%s: got %t", stored, got)
		}
	}
	if Satisfies(`{"env":{"A":{"secret":"a","version":"1"}}}`, `{"env":{"A":{"secret":"a","version":"2"}}}`) {
		t.Error("a request for another version is satisfied")
	}
}

// Everything that the runner would fetch is a reference, so that it is authorized and never collected.
func FuzzReferences(f *testing.F) {
	f.Add(withAssets)
	f.Add(`{"command":["x"],"env":{"A":{"\u0073ecret":"a"}},"files":{"a":{"from":"x"}}}`)
	f.Fuzz(func(t *testing.T, text string) {
		c := wire.Config(text)
		s, err := Parse(c)
		want := len(s.EnvSecrets) + len(slices.DeleteFunc(s.Files, func(f File) bool { return f.Text != nil }))
		if got := len(References(c)); err == nil && s.Command != nil && got != want {
			t.Errorf("%d references, want %d", got, want)
		}
		if pinned := Pin(Unpin(c), map[string]string{"db": "1", "a": "1"}); pinned != c && !jsontext.Value(pinned).IsValid() {
			t.Errorf("pinning gave invalid JSON: %s", pinned)
		}
	})
}
