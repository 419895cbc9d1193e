package main

import (
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/internal/custom"
	"muster/internal/server/builtin"
	"muster/runtime/natstest"
	"muster/runtime/spec"
)

type category struct {
	Name     string     `json:"name"`
	Children []category `json:"children,omitempty"`
}

type order struct {
	ID       string         `json:"id"`
	Paid     bool           `json:"paid"`
	Count    int            `json:"count,omitzero" jsonschema_description:"How many \x1b[31mto order"`
	Tags     []string       `json:"tags,omitempty"`
	Prices   map[string]int `json:"prices,omitempty"`
	Due      time.Time      `json:"due,omitzero"`
	Category *category      `json:"category,omitzero"`
	Snake    int            `json:"a_b,omitzero"`
	Kebab    int            `json:"a-b,omitzero"`
	Odd      int            `json:"größe,omitzero"`
}

// serveShop imitates a custom function whose op "order" echoes its request, and whose other ops
// reply with their subject. edit may alter the schema.
func serveShop(t *testing.T, edit func(schema string) string) (run func(line string) clitest.Result) {
	url := natstest.Start(t).URL()
	f := spec.Custom("shop", custom.Grants{})
	f.Ops = []spec.Op{spec.Op{Name: "order", IDs: []string{"cart"}, Changes: true, Required: true}.WithTypes(reflect.TypeFor[order](), reflect.TypeFor[order]())}
	echo := func(name string) spec.Op {
		return spec.Op{Name: name, IDs: []string{"cart"}, TextKey: true, ReadOnly: name == "peek", Lenient: name == "touch", Changes: name != "peek"}.WithTypes(reflect.TypeFor[struct{}](), reflect.TypeFor[struct{}]())
	}
	f.Ops = append(f.Ops, echo("touch"), echo("peek"))
	schema, err := json.Marshal(spec.SchemasOf(spec.WithSchema(f)))
	if err != nil {
		t.Fatal(err)
	}
	nc := natstest.Connect(t, url)
	_, err = nc.Subscribe("muster.shop.>", func(m *nats.Msg) {
		if m.Subject == "muster.shop.schema" {
			m.Data = []byte(edit(string(schema)))
		} else if !strings.HasPrefix(m.Subject, "muster.shop.order.") {
			m.Data = []byte(`{"subject":"` + m.Subject + `"}`)
		}
		_ = m.Respond(m.Data) // the command fails without it
	})
	_, listErr := nc.Subscribe("muster.registry.list", func(m *nats.Msg) {
		_ = m.Respond([]byte(`{"functions":[{"function":"shop"}],"next":""}`)) // the command fails without it
	})
	if err != nil || listErr != nil || nc.Flush() != nil {
		t.Fatal("cannot subscribe")
	}
	return func(line string) clitest.Result { return muster.Run(strings.Fields("--nats=" + url + " " + line)...) }
}

func TestCustomCommand_FlagsComeFromTheSchema(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		run := serveShop(t, func(s string) string { return s })
		for flags, want := range map[string]string{
			"--body-id 7":                                                   `{"id":"7","paid":false}`,
			"--body-id 7 --paid --count 2 --id once":                        `{"count":2,"id":"7","paid":true}`,
			"--body-id 7 --tags a --tags b --prices a=1":                    `{"id":"7","paid":false,"prices":{"a":1},"tags":["a","b"]}`,
			"--body-id 7 --a-b 1 --body-a-b 2":                              `{"a-b":2,"a_b":1,"id":"7","paid":false}`,
			`--body-id 7 --category {"name":"a","children":[{"name":"b"}]}`: `{"category":{"children":[{"name":"b"}],"name":"a"},"id":"7","paid":false}`,
		} {
			r := run("shop order c1 -o json " + flags)
			got := jsontext.Value(r.Out)
			if err := got.Canonicalize(); err != nil || string(got) != want {
				t.Errorf("%s: got %+v, want %s", flags, r, want)
			}
		}
		for line, want := range map[string]string{
			"shop order c1 --body-id 7 --count x": "--count",
			"shop order c1 --body-id 7 --cuont 1": "--count",
			"shop order c1 --body-id=":            "unset shell variable",
			"shop ordre c1":                       "muster shop --help",
			"shpo order c1":                       "not a command or a running function",
		} {
			if r := run(line); r.Code != cli.Usage || !strings.Contains(r.Err, want) {
				t.Errorf("%s: got %+v, want %s", line, r, want)
			}
		}
		if help := run("shop order --help").Out; !strings.Contains(help, "How many") || !strings.Contains(help, "<cart>") || strings.Contains(help, "\x1b") {
			t.Errorf("help: %q", help)
		}
	})
}

func TestCustomCommand_KeysAsTyped(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		run := serveShop(t, func(s string) string { return s })
		for line, want := range map[string]string{
			"shop touch c1":         "muster.shop.touch.c1",
			"shop touch 10.0.0.7":   "muster.shop.touch.10=2E0=2E0=2E7",
			"shop touch a=2Eb":      "muster.shop.touch.a=3D2Eb",
			"shop touch -- -*":      "muster.shop.touch.=2D=2A",
			"shop peek ::1":         "muster.shop.view.peek.=3A=3A1",
			"call shop.touch.a=2Eb": "muster.shop.touch.a=2Eb",
		} {
			if r := run(line); r.Code != cli.OK || r.Out != `{"subject":"`+want+"\"}\n" {
				t.Errorf("%s: got %+v, want %s", line, r, want)
			}
		}
		for line, want := range map[string]string{
			"shop order 10.0.0.7 --body-id 7": "must match", // as for a function of an earlier release
			"shop touch a\x1b":                `"a\x1b": cart is not a valid key`,
			"call shop.touch.a@b":             "write a=40b",
			"call secret.set.a=2Eb":           "[hidden]",
		} {
			if r := run(line); r.Code != cli.Refused || !strings.Contains(r.Err, want) {
				t.Errorf("%s: got %+v, want %s", line, r, want)
			}
		}
		file := clitest.Write(t, t.TempDir()+"/body.json", `{"unknown":1}`)
		if lenient, strict := run("shop touch c1 -f "+file), run("shop peek c1 -f "+file); lenient.Code != cli.OK || strict.Code != cli.Refused {
			t.Errorf("an unknown field: %+v and %+v", lenient, strict)
		}
		var doc struct {
			Channels map[string]struct {
				Address    *string        `json:"address"`
				Parameters jsontext.Value `json:"parameters"`
			} `json:"channels"`
		}
		if err := json.Unmarshal([]byte(run("asyncapi").Out), &doc); err != nil || *doc.Channels["shop.peek"].Address != "muster.shop.view.peek.{cart}" {
			t.Fatalf("AsyncAPI: %v, %+v", err, doc.Channels["shop.peek"])
		}
		for name, want := range map[string]bool{"shop.touch": true, "trigger.shop.touch": true, "event.shop": true, "shop.order": false} {
			if got := string(doc.Channels[name].Parameters); strings.Contains(got, "10=2E0") != want {
				t.Errorf("the parameters of %s: %s", name, got)
			}
		}
	})
}

func TestCustomCommand_MalformedSchemaIsAnError(t *testing.T) {
	for _, edit := range []struct{ pattern, replacement string }{
		{`.*`, `null`}, {`.*`, `[]`}, {`"order":`, `"--help":`}, {`<cart>`, `<a b>`}, {`"request":`, `"other":`},
	} {
		natstest.FakeTime(t, func(t *testing.T) {
			run := serveShop(t, func(s string) string { return regexp.MustCompile(edit.pattern).ReplaceAllString(s, edit.replacement) })
			if r := run("shop order c1 --body-id 7"); r.Code != cli.Fault {
				t.Errorf("%v: %+v", edit, r)
			}
		})
	}
}

// The command line treats every name that is not reserved as a custom function's.
func TestCustomCommand_AllOtherCommandsAreReserved(t *testing.T) {
	names := builtin.Names()
	for field := range reflect.TypeFor[commands]().Fields() {
		if _, isCommand := field.Tag.Lookup("cmd"); isCommand {
			names = append(names, strings.ToLower(field.Name))
		}
	}
	for _, name := range names {
		if custom.CheckName(name) == nil {
			t.Errorf("add %s to the reserved names in package custom", name)
		}
	}
}

func TestCustomCommand_OutageIsNotATypo(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		if r := muster.Run("shop", "list", "--inbox-prefix=_INBOX.caller.shop", "--nats="+natstest.Start(t).URL()); r.Code != cli.Unavailable {
			t.Errorf("a caller, who cannot list the functions: %+v", r)
		}
		away := "--nats=" + natstest.Reserve(t).URL()
		if call, typo := muster.Run("shop", "list", away), muster.Run("statsu", away); call.Code != cli.Unavailable || typo.Code != cli.Usage {
			t.Errorf("a call: %+v; a typo: %+v", call, typo)
		}
	})
}
