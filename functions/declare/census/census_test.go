package census

import (
	"fmt"
	"testing"
)

// A report that is not decoded, since it has the gist of the last one, would have been read as that one was.
func FuzzGist(f *testing.F) {
	const first, later = "2026-01-02T03:04:05Z", "2026-01-02T03:04:15.5Z"
	report := func(at, fault string) []byte {
		return fmt.Appendf(nil, `{"reported_at":"%s","agents":{"a":{"error":"%s","observed_at":"%[1]s","since":"%[3]s"}}}`, at, fault, first)
	}
	if gistOf(report(first, "")) != gistOf(report(later, "")) {
		f.Error("a report that only is later has another gist")
	}
	for _, at := range []string{later, "", "2026-01-02T3:04:05Z", "2026-01-02T03:04:05,1Z", "2026-13-02T03:04:05Z", "2026-01-02T03:04:05+24:00"} {
		f.Add(at, "")
	}
	f.Add(later, `x_at\":\"`)
	f.Fuzz(func(t *testing.T, at, fault string) {
		a, b := report(first, fault+first), report(at, fault+first)
		for _, b := range [][]byte{b, report(at, fault+at)} {
			if gistOf(a) == gistOf(b) && *readReport(a) != *readReport(b) {
				t.Errorf("the same gist:\n%s\n%s", a, b)
			}
		}
	})
}

func FuzzParseRank(f *testing.F) {
	for _, after := range []string{"off.12.h1", "silent.-1.h", "off..", "h1"} {
		f.Add(after)
	}
	f.Fuzz(func(t *testing.T, after string) {
		if r, err := ParseRank(after); err == nil && after != "" {
			if again, err := ParseRank(r.String()); err != nil || again != r {
				t.Errorf("%q is %v, and then %v: %v", after, r, again, err)
			}
		}
	})
}
