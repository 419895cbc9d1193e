package main

import (
	"math/big"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/internal/custom"
	"muster/runtime/natstest"
	"muster/runtime/spec"
)

type measurement struct {
	Serial uint64         `json:"serial,omitzero"`
	Total  *big.Int       `json:"total,omitzero"`
	Ratio  float64        `json:"ratio,omitzero"`
	Hits   map[string]int `json:"hits,omitzero"`
	Meta   map[string]any `json:"meta,omitzero"`
	Value  any            `json:"value,omitzero"`
}

func TestCustomCommand_KeepsValues(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		f, types := spec.Custom("lab", custom.Grants{}), reflect.TypeFor[measurement]()
		f.Ops = []spec.Op{spec.Op{Name: "echo", IDs: []string{"key"}, Changes: true, Required: true}.WithTypes(types, types)}
		schema, err := json.Marshal(spec.SchemasOf(f))
		if err != nil {
			t.Fatal(err)
		}
		nc := natstest.Connect(t, url)
		if _, err := nc.Subscribe("muster.lab.>", func(m *nats.Msg) {
			if m.Subject == "muster.lab.schema" {
				m.Data = schema
			}
			_ = m.Respond(m.Data) // the command fails without it
		}); err != nil || nc.Flush() != nil {
			t.Fatal("cannot subscribe")
		}
		run := func(flags string) clitest.Result {
			return muster.Run(strings.Fields("lab echo k --nats=" + url + " " + flags)...)
		}
		const huge = "-123456789012345678901234567890"
		file := clitest.Write(t, filepath.Join(t.TempDir(), "body.yaml"), "serial: 18446744073709551615\ntotal: "+huge+"\nvalue: 0.1234567890123456789")
		for _, c := range []struct{ flags, json, table string }{
			{"--serial 18446744073709551615", `{"serial":18446744073709551615}`, "serial 18446744073709551615"},
			{"--total " + huge, `{"total":` + huge + `}`, "total " + huge},
			{"--ratio -.000000125", `{"ratio":-0.000000125}`, "ratio -0.000000125"},
			{"--hits 10.0.0.7=2", `{"hits":{"10.0.0.7":2}}`, "hits 10.0.0.7=2"},
			{"--meta a.id=1234567890123456789,zip=01234", `{"meta":{"a.id":1234567890123456789,"zip":"01234"}}`, "meta a.id=1234567890123456789, zip=01234"},
			{"--value 1e400", `{"value":1e400}`, "value 1e400"},
			{
				"-f " + file, `{"serial":18446744073709551615,"total":` + huge + `,"value":0.1234567890123456789}`,
				"serial 18446744073709551615 total " + huge + " value 0.1234567890123456789",
			},
		} {
			if r := run(c.flags + " -o json"); strings.TrimSpace(r.Out) != c.json {
				t.Errorf("%s: got %+v, want %s", c.flags, r, c.json)
			}
			if r := run(c.flags + " -o table"); strings.Join(strings.Fields(r.Out), " ") != c.table {
				t.Errorf("%s: got %+v, want %s", c.flags, r, c.table)
			}
		}
		if r := run("--serial 1.5"); r.Code != cli.Usage || !strings.Contains(r.Err, "--serial: must be an integer") {
			t.Errorf("a fraction: %+v", r)
		}
	})
}
