package agentconfig

import (
	"strings"
	"testing"

	"muster/wire"
)

func TestRender(t *testing.T) {
	variable := func(name string) (string, bool) { return `a "b"/{{A}}`, name == "A" }
	for template, want := range map[string]string{
		"$A ${A} }} {":           "$A ${A} }} {",
		"x{{A}}{{ A }}":          `xa "b"/{{A}}a "b"/{{A}}`,
		"{{A|url}} {{A | json}}": `a%20%22b%22%2F%7B%7BA%7D%7D "a \"b\"/{{A}}"`,
		`{{"{{"}}A}} {{{A}}}`:    `{{A}} {a "b"/{{A}}}`,
		"\n{{B}}":                "names B in its line 2",
		`{{secret "x"}}`:         "has an invalid placeholder in its line 1",
		"{{A":                    "has an invalid placeholder",
	} {
		if got, err := Render(template, variable); err == nil && got != want || err != nil && !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q: got %q, %v, want %q", template, got, err, want)
		}
	}
}

// Escaping any text gives a template that renders to that text.
func FuzzRender(f *testing.F) {
	f.Add(`a{{{b}}{{"{{"}}`)
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = Render(text, func(string) (string, bool) { return text, true })
		if got, err := Render(strings.ReplaceAll(text, "{{", `{{"{{"}}`), nil); got != text || err != nil {
			t.Errorf("got %q, %v", got, err)
		}
	})
}

func TestParse_AddressesTemplatesAndDirectories(t *testing.T) {
	dir := `{"sha256":"` + strings.Repeat("a", 64) + `","size":1,"directory":true}`
	for fields, want := range map[string]string{
		`"env":{"DB":{"service":"db","part":"host"}},"files":{"c":{"template":"{{DB}} {{MUSTER_HIVE}}"}}`: "env.service files templates",
		`"files":{".":` + dir + `,"a":` + dir + `,"a/b":{"text":"{{x}}"}}`:                                "directories files",
		`"check":{"tcp":":5432"}`:                     "check.tcp",
		`"env":{"DB":{"service":"db","part":"name"}}`: "config.env.DB must be",
		`"env":{"DB":{"service":"db","secret":"s"}}`:  "config.env.DB must be",
		`"env":{"DB":{"service":"a.b"}}`:              "config.env.DB.service must match",
		`"files":{"c":{"template":"{{HOME}}"}}`:       "config.files.c.template names HOME",
		`"files":{"c":{"template":"","text":""}}`:     "config.files.c must have exactly one",
		`"files":{"c":{"text":"","directory":true}}`:  "config.files.c.directory needs",
		`"files":{".":{"text":""}}`:                   "config.files.. must be a path",
		`"check":{"tcp":"5432"}`:                      "config.check.tcp must be",
		`"check":{"tcp":":0"}`:                        "config.check.tcp must be",
		`"check":{"tcp":":1","http":"http://:1/"}`:    "config.check must be",
	} {
		spec, err := Parse(wire.Config(`{"command":["x"],` + fields + `}`))
		if got := strings.Join(spec.Features, " "); err == nil && got != want || err != nil && !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%s: got %s, %v, want %s", fields, got, err, want)
		}
	}
	if got := (ServiceRef{Part: "host"}).Of("[::1]:80"); got != "::1" {
		t.Errorf("the host is %q", got)
	}
}
