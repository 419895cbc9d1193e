package acceptance

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"muster/runtime/natstest"
)

// jsonSchema is the subset of JSON Schema that functions use to describe replies.
type jsonSchema struct {
	ID         string                `json:"$id"`
	Type       string                `json:"type"`
	Required   []string              `json:"required"`
	Properties map[string]jsonSchema `json:"properties"`
	Additional *jsonSchema           `json:"additionalProperties"` // of a map
	Items      *jsonSchema           `json:"items"`
	OneOf      []jsonSchema          `json:"oneOf"`
}

// validate describes where value violates the schema, or returns "" if it is valid.
func (s jsonSchema) validate(at string, value any) string {
	if len(s.OneOf) > 0 {
		fits := 0
		for _, one := range s.OneOf {
			if one.validate(at, value) == "" {
				fits++
			}
		}
		if fits != 1 {
			return fmt.Sprintf("%s is %v, which fits %d of %d", at, value, fits, len(s.OneOf))
		}
		return ""
	}
	if s.Type != "" && s.Type != kindOf(value) {
		return fmt.Sprintf("%s is %v, not of type %s", at, value, s.Type)
	}
	object, _ := value.(map[string]any)
	for _, name := range s.Required {
		if _, ok := object[name]; !ok {
			return fmt.Sprintf("%s lacks %s", at, name)
		}
	}
	for name, v := range object {
		member, ok := s.Properties[name]
		switch {
		case ok:
		case s.Additional != nil:
			member = *s.Additional
		case len(s.Properties) > 0:
			return fmt.Sprintf("%s has %s, which the schema does not define", at, name)
		}
		if wrong := member.validate(at+"."+name, v); wrong != "" {
			return wrong
		}
	}
	list, _ := value.([]any)
	for i, v := range list {
		if s.Items == nil {
			break
		}
		if wrong := s.Items.validate(fmt.Sprintf("%s[%d]", at, i), v); wrong != "" {
			return wrong
		}
	}
	return ""
}

func kindOf(value any) string {
	switch value.(type) {
	case nil:
		return "null"
	case bool:
		return "boolean"
	case string:
		return "string"
	case float64:
		return "integer" // replies contain no other numbers
	case []any:
		return "array"
	}
	return "object"
}

// The replies of functions and sleds match their schemas, including null values.
func TestSchemas_MatchReplies(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.serve("declare", "join", "resolve")
		f.runSleds(serials(5)...)
		nc := f.nc
		rack, err := os.ReadFile("../docs/rack.json")
		if err != nil {
			t.Fatal(err)
		}
		const sled = "sled.913-0000019.2FAKE001."
		schemas := map[string]map[string]struct{ Reply jsonSchema }{}
		for _, function := range []string{"declare.", "join.", "resolve.", sled} {
			var s struct {
				Ops map[string]struct{ Reply jsonSchema } `json:"ops"`
			}
			mustRequest(t, nc, "muster."+function+"schema", "").mustDecode(t, &s)
			schemas[function] = s.Ops
		}
		check := func(function, op, body string, headers ...string) {
			t.Helper()
			var value any
			mustRequest(t, nc, "muster."+function+op, body, headers...).mustDecode(t, &value)
			name, _, _ := strings.Cut(op, ".")
			s, ok := schemas[function][name]
			if !ok || s.Reply.ID == "" {
				t.Errorf("%s%s has no schema", function, name)
			}
			if wrong := s.Reply.validate(function+op, value); wrong != "" {
				t.Error(wrong)
			}
		}
		check("declare.", "set.silent.a", stateBody("up"))
		check("declare.", "set.silent.a", `{"state":"up","reply":"brief"}`)
		check("declare.", "view.silent", "")
		check("declare.", "status.silent", "")
		check("declare.", "list", "")
		check("declare.", "schema", "")
		check("join.", "sleds", "")
		check(sled, "identity", "")
		check("join.", "start.r2", string(rack))
		check("join.", "status.r2", "")
		check("join.", "complete.r2", "")
		check("join.", "complete.r2", "", "Muster-Api-Version", "1")
		check(sled, "coordinator-status", "")
		check(sled, "identity", "")
		for _, op := range []string{"status.r2", "operation.r2", "network.r2", "racks", "sleds"} {
			check("join.", op, "")
		}
		check("join.", "reset.r2", `{"confirm":"r2"}`)
		check("resolve.", "define.fixed", `{"static":{"a":"[fd00::1]:80"}}`)
		check("resolve.", "register.web.w1", `{"address":"[fd00::1]:80"}`)
		check("resolve.", "lookup.fixed", "")
		check("resolve.", "lookup.web", "")
		check("resolve.", "services", "")
		check("resolve.", "remove.web", "")
	})
}
