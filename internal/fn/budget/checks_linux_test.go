package budget

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"muster/internal/fn/core"
	"muster/internal/fn/protocol"
	"muster/internal/testing/tier"
	"muster/wire"
)

func TestChecks_CostlyValuesAreInvalid(t *testing.T) {
	tier.Slow(t)

	anyOf := func(keyword string) string {
		var parts []string
		for i := range 250 {
			parts = append(parts, fmt.Sprintf(`{%q:%d}`, keyword, i+1))
		}
		return `{"anyOf":[` + strings.Join(parts, ",") + `]}`
	}
	numbers := "[" + strings.Repeat("1,", 130_000) + "0]"
	text := `"` + strings.Repeat("a", 260_000) + `"`
	const pattern = `"pattern":"[a-z]{1000}[a-y]{400}!"`

	for name, c := range map[string]struct{ schema, value, want string }{
		"constants":          {anyOf("const"), numbers, "field v must be one of"},
		"items of constants": {`{"items":` + anyOf("const") + `}`, numbers, "field v[130000] must be one of"},
		"a bounded pattern":  {`{"maxLength":64,` + pattern + `}`, text, "at most 64 characters"},
		"negated bounds":     {`{"not":{"items":` + anyOf("minimum") + `}}`, numbers, "more than 1s of CPU time"},
		"a pattern":          {`{` + pattern + `}`, text, ""}, // a fast machine finds the mismatch in time
	} {
		t.Run(name, func(t *testing.T) {
			describe := func(protocol.Request) (protocol.Reply, error) {
				return protocol.Reply{Function: []byte(`{"name":"f","ops":{"op":{"request":{"properties":{"v":` + c.schema + `}}}}}`)}, nil
			}
			def, err := core.FromMeteredGuest(describe, Checks(name))
			if err != nil {
				t.Fatal(err)
			}

			before := CheckTime(name)
			err = def.Ops["op"].Check([]byte(`{"v":` + c.value + `}`))
			if err == nil || wire.AsError(err).Status() != 400 || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %.200v, want %s", err, c.want)
			}

			used := CheckTime(name) - before
			t.Log("CPU time:", used)
			if used == 0 || used > RequestCPU+time.Second/2 {
				t.Error("the check was not charged, or not stopped")
			}
		})
	}
}
