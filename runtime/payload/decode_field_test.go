package payload

import (
	"strings"
	"testing"
)

// An overlong path is truncated at a character boundary. A split character would make the error
// impossible to encode, and so turn an invalid request into an internal error.
func TestDecode_LongFieldIsTruncatedAtACharacterBoundary(t *testing.T) {
	for shift := range 4 {
		for _, char := range []string{"é", "€", "😀"} {
			name := strings.Repeat("a", 190+shift) + strings.Repeat(char, 50)
			e := mustReject(t, name, `{"`+name+`":1}`)
			if e == nil {
				return
			}
			field, _ := e.Details["field"].(string)
			if kept := strings.TrimSuffix(field, "…"); kept == field || !strings.HasPrefix(name, kept) || len(kept) < 190 {
				t.Errorf("details.field is %q", field)
			}
		}
	}
}
