package spec

import (
	"strings"
	"testing"
)

func TestTrace_FollowsW3CTraceContext(t *testing.T) {
	t.Parallel()
	const (
		ids   = "-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-"
		valid = "00" + ids + "01"
	)
	for _, c := range []struct{ sent, want string }{
		{valid, valid},
		{" " + valid + "\t", valid},
		{"00" + ids + "03", "00" + ids + "03"}, // with the flag of level 2
		{"01" + ids + "03", valid},             // later versions, which may have more fields
		{"cc" + ids + "02-more-of.it", "00" + ids + "00"},
		{valid + "-more", ""},
		{valid + "-", ""},
		{"01" + ids + "01more", ""},
		{"ff" + ids + "01", ""},
		{"01" + ids + "0", ""},
		{valid[:54], ""},
		{strings.ToUpper(valid), ""},
		{strings.Replace(valid, "0af7651916cd43dd8448eb211c80319c", strings.Repeat("0", 32), 1), ""},
		{strings.Replace(valid, "b7ad6b7169203331", strings.Repeat("0", 16), 1), ""},
		{strings.ReplaceAll(valid, "-", "_"), ""},
		{strings.Replace(valid, "0af", "0ag", 1), ""},
		{"", ""},
	} {
		if got := TraceOf([]string{c.sent}); got != c.want {
			t.Errorf("%q is read as %q, want %q", c.sent, got, c.want)
		}
	}
	if got := TraceOf([]string{valid, valid}); got != "" {
		t.Errorf("two values are read as %q", got)
	}
	if got := TraceOf(nil); got != "" {
		t.Errorf("a missing header is read as %q", got)
	}
}
