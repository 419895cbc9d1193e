package main

import (
	"testing"
	"time"
)

func TestVersionOf(t *testing.T) {
	for described, want := range map[string]string{
		"v1.2.3-0-gabc": "1.2.3", "v2.0.0-rc-1-0-gabc": "2.0.0-rc-1", "v1.2.3-14-gabc": "1.2.3+14.gabc", "v1.2.3-0-gabc-dirty": "1.2.3+0.gabc.dirty",
		"abc": "1.0.0+19700101000000.gabc", "v1/old-0-gabc": "",
	} {
		if got, err := versionOf(described, time.Unix(0, 0)); got != want || (err != nil) != (want == "") {
			t.Errorf("%s: %q, %v; want %q", described, got, err, want)
		}
	}
}
