package agentconfig

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"muster/wire"
)

const full = `{"command":["sleep",900],"env":{"V":1.10,"ON":true},"dir":"/srv","owner":"me","stop":{"signal":"int","timeout":"1m"},
	"check":{"http":"http://:80/","timeout":"2s","strict":true},"service":{"name":"web","address":":80","drain":0}}`

var featuresOfFull = []string{wire.FeatureCheckStrict, wire.FeatureCheckTimeout, wire.FeatureHiveAddress, wire.FeatureScalars, wire.FeatureServiceDrain, wire.FeatureStop}

func TestParse(t *testing.T) {
	got, err := Parse(full)
	want := Spec{
		Command: []string{"sleep", "900"}, Env: map[string]string{"V": "1.10", "ON": "true"}, Dir: "/srv",
		Check:   Check{HTTP: "http://:80/", Timeout: 2 * time.Second, Strict: true},
		Service: Service{Name: "web", Address: ":80"}, Unknown: []string{"owner"}, Features: featuresOfFull,
		Stop: Stop{Signal: "SIGINT", Timeout: time.Minute},
	}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("error %v, diff:\n%s", err, diff)
	}
}

func TestErrorsAndWarningsNameTheField(t *testing.T) {
	for config, want := range map[wire.Config]string{
		``:                                                          "",
		`{"version":2}`:                                             "",
		`{"command":["x"],"env":null}`:                              "",
		`{"commnad":["hunter2"]}`:                                   `did you mean "command"`,
		`{"check":{},"CMD":["hunter2"]}`:                            `did you mean "command"`,
		`{"env":{"V":"hunter2"}}`:                                   `config.env is set, but "command" is missing`,
		`{"stop":{"unit":"x"},"step":1}`:                            "",
		`{"command":["x"],"stop":"hunter2"}`:                        `"stop" is ignored`,
		`{"command":["x"],"stop":{"timout":"1m"}}`:                  "config.stop must",
		`{"command":["x"],"stop":{"timeout":30}}`:                   "config.stop.timeout",
		`{"command":["x"],"stop":{"signal":"SIGSTOP"}}`:             "config.stop.signal",
		`{"command":null}`:                                          "config.command",
		`{"command":[]}`:                                            "config.command",
		`{"command":"hunter2"}`:                                     "config.command",
		`{"command":["x"],"env":{"A":[1]}}`:                         "config.env",
		`{"command":["x"],"env":{"A=hunter2":""}}`:                  "config.env",
		`{"command":["x"],"dir":"hunter2"}`:                         "config.dir",
		`{"command":["x"],"a":1,"chek":{}}`:                         `"chek" (did you mean "check"?) and 1 more`,
		`{"command":["x"],"check":{"strict":true}}`:                 "config.check",
		`{"command":["x"],"check":{"http":"hunter2"}}`:              "config.check.http",
		`{"command":["x"],"check":{"command":["y"],"timeout":2}}`:   "config.check.timeout",
		`{"command":["x"],"service":{"name":"a b","address":":1"}}`: "config.service.name",
	} {
		spec, err := Parse(config)
		got := spec.Warning()
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) || want == "" && got != "" || strings.Contains(got, "hunter2") {
			t.Errorf("%s: got %q, want %q", config, got, want)
		}
	}
}

func TestMissing(t *testing.T) {
	const numbers = `{"command":["sleep",1]}`
	for _, c := range []struct {
		config, running wire.Config
		supported, want []string
	}{
		{config: full, want: featuresOfFull},
		{config: withAssets, supported: featuresOfFull, want: []string{wire.FeatureFiles, wire.FeatureSecrets}},
		{config: full, supported: Features()},
		{config: numbers, running: numbers},
		{config: `{"env":{"PORT":1}}`},
	} {
		if got := Missing(c.config, c.running, c.supported); !slices.Equal(got, c.want) {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestEqual(t *testing.T) {
	if !Equal(`{"b":{"y":1,"x":"\u0041"},"a":[]}`, `{"a":[], "b":{"x":"A","y":1}}`) || !Equal("", "{}") {
		t.Error("key order, escapes or whitespace matter")
	}
	if Equal(`{"v":1.10}`, `{"v":1.1}`) || Equal(`{"v":9007199254740993}`, `{"v":9007199254740992}`) || Equal(`{"v":[1,2]}`, `{"v":[2,1]}`) {
		t.Error("different values are equal")
	}
}

func TestPatch(t *testing.T) {
	for _, c := range [][3]wire.Config{
		{`{"env":{"A":1.10,"B":2}}`, `{"env":{"B":null,"C":3}}`, `{"env":{"A":1.10,"C":3}}`},
		{`{"z":1,"a":2}`, `{"a":2,"b":null}`, `{"z":1,"a":2}`},
		{`{"a":[1,2],"n":null}`, `{"a":[null]}`, `{"a":[null],"n":null}`},
		{`{"a":"text"}`, `{"a":{"b":{"c":null}}}`, `{"a":{"b":{}}}`},
		{``, `{"a":1}`, `{"a":1}`},
		{`{"a":1}`, `{"a":null}`, `{}`},
	} {
		if got, err := Patch(c[0], c[1]); err != nil || got != c[2] {
			t.Errorf("%s patched with %s is %s (%v), want %s", c[0], c[1], got, err, c[2])
		}
	}
}

// Patch is idempotent, and equal configs mean the same to the runner.
func FuzzConfig(f *testing.F) {
	f.Add(full, `{"env":{"V":null,"W":-0},"check":null}`)
	f.Fuzz(func(t *testing.T, config, patch string) {
		once, err := Patch(wire.Config(config), wire.Config(patch))
		if twice, _ := Patch(once, wire.Config(patch)); err == nil && twice != once {
			t.Errorf("patched once: %s, twice: %s", once, twice)
		}
		spec, err := Parse(once)
		if canonical, _ := Parse(Canonical(once)); err == nil && !cmp.Equal(spec, canonical) {
			t.Error(cmp.Diff(spec, canonical))
		}
	})
}
