package payload

import (
	"testing"

	"muster/wire"
)

func TestPointed_AddsThePositionAndAHint(t *testing.T) {
	const body = "{\n  \"agents\": {\"a\": {\"state\": \"up\"}, \"b\": {\"state\": \"up\u00a0\"}},\n  \"ports\": [{\"port\": \" x\"}, [\"é\"], 7]\n}"
	for field, want := range map[string]string{
		"agents.a.state": "no (line 2, column 29)",
		"agents.b.state": "no; the value begins or ends with whitespace (line 2, column 51)",
		"agents":         "no (line 2, column 13)",
		"ports[0].port":  "no; the value begins or ends with whitespace (line 3, column 22)",
		"ports[1][0]":    "no; the value contains a non-ASCII character (line 3, column 30)",
		"ports[2]":       "no (line 3, column 36)",
		"ports[3]":       "no",
		"agents.c":       "no",
		"agent":          "no",
		"":               "no",
	} {
		given := wire.Invalid(field, "no")
		if e := WithPosition(given, []byte(body)); e.Message != want || given.Message != "no" || e.Code != wire.InvalidRequest {
			t.Errorf("%s: %q, want %q", field, e.Message, want)
		}
	}
	for body, want := range map[string]string{`{"state":"ｕｐ"}`: "no; the value contains a non-ASCII character", `{"state":"banana"}`: "no", "": "no", "[": "no"} {
		if e := WithPosition(wire.Invalid("state", "no"), []byte(body)); e.Message != want {
			t.Errorf("%s: %q, want %q", body, e.Message, want)
		}
	}
}
