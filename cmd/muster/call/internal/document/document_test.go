package document

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

// request is a target type with one field for each conversion rule.
type request struct {
	Config wire.Config       `json:"config"`
	Patch  wire.Config       `json:"patch"`
	Steps  []string          `json:"steps"`
	Select map[string]string `json:"select"`
	All    *bool             `json:"all"`
}

var requestType = reflect.TypeFor[request]()

// conversions maps YAML to the JSON that it must convert to for the type request.
var conversions = map[string]string{
	"{steps: [1, 100%], select: {rack: 07, ssd: True}, all: yes}": `{"steps":["1","100%"],"select":{"rack":"07","ssd":"True"},"all":true}`,

	"config: {command: [a, 900, 1.10, 0755, 0x1F, 1_000, .5, true, no]}":           `{"config":{"command":["a",900,1.10,"0755","0x1F","1_000",".5",true,"no"]}}`,
	"config: {env: {A: True}, command: [a], check: {command: [+1], strict: True}}": `{"config":{"env":{"A":"True"},"command":["a"],"check":{"command":["+1"],"strict":true}}}`,
	"patch: {env: {A: FALSE, B: null}}":                                            `{"patch":{"env":{"A":"FALSE","B":null}}}`,

	"config: {command: [a], files: {f: {text: 1.10}}, env: {A: True, B: {secret: 7}}}": `{"config":{"command":["a"],"files":{"f":{"text":"1.10"}},"env":{"A":"True","B":{"secret":"7"}}}}`,
	"x-s: &s {signal: INT}\nconfig: {command: [True], stop: *s, muster_restart: r}":    `{"config":{"command":["True"],"stop":{"signal":"INT"},"muster_restart":"r"}}`,
	"patch: {files: null, env: {A: True}, service: {name: 101}}":                       `{"patch":{"files":null,"env":{"A":"True"},"service":{"name":"101"}}}`,
	"config: {command: [ls, ~, NULL, null], env: {A: ~}}":                              `{"config":{"command":["ls","~","NULL","null"],"env":{"A":null}}}`,

	// In a config that may be for a hook, True stays a boolean.
	"config: {stop: [b], command: [a, ~, True]}":               `{"config":{"stop":["b"],"command":["a",null,true]}}`,
	"config: {image: i, command: [a], env: {A: True, B: 022}}": `{"config":{"image":"i","command":["a"],"env":{"A":true,"B":"022"}}}`,
	"config: {env: {A: True}}":                                 `{"config":{"env":{"A":true}}}`,

	"x-env: &e {M: 0755}\nconfig: {x-own: 1, env: *e}": `{"config":{"x-own":1,"env":{"M":"0755"}}}`,
	"%YAML 1.2\n---\na: 1":                             `{"a":1}`,
	"a\x00:\x00 \x001\x00":                             `{"a":1}`,
	"a: 10\u00A0km\nb: '\u00A0'":                       "{\"a\":\"10\u00A0km\",\"b\":\"\u00A0\"}",

	// The library alone refuses or misreads this punctuation.
	"a: [echo, a:b, :8080]":                         `{"a":["echo","a:b",":8080"]}`,
	"a: [::1,:2, # why\n  :3, &p :4, *p, ok? yes]":  `{"a":["::1",":2",":3",":4",":4","ok? yes"]}`,
	"a: {b: :80, \"c\" :1, 'd':2, :e: f}":           `{"a":{"b":":80","c":1,"d":2,":e":"f"}}`,
	"a: :80\nb: 'x :y? z'\nc: |\n  [:1] ok? \n  :2": `{"a":":80","b":"x :y? z","c":"[:1] ok? \n:2"}`,
	"a: \"\\uFDD0 :1\"":                             "{\"a\":\"\uFDD0 :1\"}",
	"a: \uFDD1 :1":                                  "{\"a\":\"\uFDD1 :1\"}",

	// Strict parsers reject or reinterpret these, but existing files rely on them.
	"a: \"x\"# why\nb: [1]#why":                    `{"a":"x","b":[1]}`,
	"a:\n  b: [\n  1,\n2\n]":                       `{"a":{"b":[1,2]}}`,
	"a:\n  b: \"x\ny\"":                            `{"a":{"b":"x y"}}`,
	"a: [cat, -, --, -c, http://h:1/p?q]":          `{"a":["cat","-","--","-c","http://h:1/p?q"]}`,
	"a: [1e3, -0, 12:30, y, off, 1.2.3, 1e999, =]": `{"a":[1e3,-0,"12:30","y","off","1.2.3","1e999","="]}`,
	"a: [\n\t1]\nb:\t2":                            `{"a":[1],"b":2}`,
}

func TestSingle(t *testing.T) {
	for text, want := range conversions {
		if d, err := Single([]byte(text), requestType); err != nil {
			t.Errorf("%q: %v", text, err)
		} else if string(d.JSON) != want {
			t.Errorf("%q: got %s, want %s", text, d.JSON, want)
		}
	}
}

func TestYAML_AnchorsSpanDocuments(t *testing.T) {
	all, err := YAML([]byte("x-a: &a 1\n---\nb: *a"), requestType)
	if err != nil || len(all) != 2 || string(all[1].JSON) != `{"b":1}` {
		t.Error(all, err)
	}
}

// aroundLine7 is a valid document with a placeholder for line 7.
const aroundLine7 = `hive: h1
agents:
  web:
    state: up
    config:
      dir: /srv
%s
      env: {A: "b"}
  db:
    state: up
`

// mistakes maps a faulty line 7 to a substring of the expected error. "hush" stands for a secret,
// which errors must not quote.
var mistakes = map[string]string{
	"```":                           "Markdown fence",
	"   command: [hush]":            "wrong indentation",
	"     command: [hush]":          "wrong indentation",
	"       command: [hush]":        "wrong indentation",
	"      - hush":                  "list item",
	"\tcommand: [hush]":             "a tab",
	"      \tcommand: [hush]":       "a tab",
	"\u00A0     command: [hush]":    "no-break space",
	"    \u00A0 command: [hush]":    "no-break space",
	"      \u00A0command: [hush]":   "no-break space",
	"      command:\u00A0[hush]":    "no-break space",
	"      command: [a,\u00A0hush]": "no-break space",
	"      command: hush\u200B":     "U+200B",
	"      command: [hush":          "closing ]",
	"      command: [:80, hush":     "closing ]",
	"      command: \"hush":         "quote is not closed",
	"      command: 'hush":          "quote is not closed",
	"      command: \"a\" hush":     "after a closing quote",
	"      command hush":            "needs a colon",
	"      command: a: hush":        "quote the value",
	"      command: *hush":          "no anchor",
	"      command: @hush":          "needs quotes",
	`      command: "C:\hush"`:      "backslash",
	"      command: hush\xE9":       "not UTF-8",
	"      command: hush\x1b":       "control character",
	"      mode: 0755":              "in quotes",
}

func TestYAML_NamesLineAndCause(t *testing.T) {
	for line, cause := range mistakes {
		text := fmt.Sprintf(aroundLine7, line)
		for text, place := range map[string]string{
			text: "line 7: ", strings.ReplaceAll(text, "\n", "\r\n"): "line 7: ", "a: 1\n---\n" + text: "line 9: ",
		} {
			_, err := YAML([]byte(text), nil)
			if got := fmt.Sprint(err); !strings.HasPrefix(got, place) || !strings.Contains(got, cause) || strings.Contains(got, "hush") {
				t.Errorf("%q: got %s, want %s%s", line, got, place, cause)
				break
			}
		}
	}
}

const withExtensions = "\n{\"x-a\": {\n\"b\": 1},\n\"a\": {\n\"x-c\": 2}, \"x-d\": 3}"

func TestJSON_DropsExtensionsAndKeepsLines(t *testing.T) {
	all, err := JSON([]byte(withExtensions))
	if err != nil {
		t.Fatal(err)
	}
	d := all[0]
	got := fmt.Sprintln(strings.Join(strings.Fields(string(d.JSON)), ""), d.Line(""), d.Line("a.absent"), d.Line("a.x-c[0]"))
	if got != `{"a":{"x-c":2}} 2 4 5`+"\n" {
		t.Error(got)
	}
}

func FuzzDocuments(f *testing.F) {
	f.Add([]byte(withExtensions))
	for text := range conversions {
		f.Add([]byte(text))
	}
	for line := range mistakes {
		f.Add(fmt.Appendf(nil, aroundLine7, line))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		fromYAML, _ := YAML(text, requestType)
		fromJSON, _ := JSON(text)
		for _, d := range append(fromYAML, fromJSON...) {
			if !jsontext.Value(d.JSON).IsValid(jsontext.AllowDuplicateNames(true)) {
				t.Errorf("invalid JSON: %s", d.JSON)
			}
		}
	})
}
