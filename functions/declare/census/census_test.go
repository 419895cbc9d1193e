package census

import (
	"fmt"
	"reflect"
	"testing"
)

// A report is not decoded if its content hash equals that of the previous report. Two reports with
// the same hash must therefore decode to the same value.
func FuzzContentHash(f *testing.F) {
	const first, later = "2026-01-02T03:04:05Z", "2026-01-02T03:04:15.5Z"
	report := func(at, fault string) []byte {
		return fmt.Appendf(nil, `{"reported_at":"%s","agents":{"a":{"error":"%s","observed_at":"%[1]s","since":"%[3]s"}}}`, at, fault, first)
	}
	if contentHash(report(first, "")) != contentHash(report(later, "")) {
		f.Error("reports that differ only in their timestamps have different hashes")
	}
	for _, at := range []string{later, "", "2026-01-02T3:04:05Z", "2026-01-02T03:04:05,1Z", "2026-13-02T03:04:05Z", "2026-01-02T03:04:05+24:00"} {
		f.Add(at, "")
	}
	f.Add(later, `x_at\":\"`)
	f.Fuzz(func(t *testing.T, at, fault string) {
		a, b := report(first, fault+first), report(at, fault+first)
		for _, b := range [][]byte{b, report(at, fault+at)} {
			if contentHash(a) == contentHash(b) && !reflect.DeepEqual(decodeReport(a), decodeReport(b)) {
				t.Errorf("different reports have the same hash:\n%s\n%s", a, b)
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
				t.Errorf("%q parses as %v, but after a round trip as %v: %v", after, r, again, err)
			}
		}
	})
}
