package cmdio

import "testing"

func TestByteSize(t *testing.T) {
	for text, want := range map[string]ByteSize{
		"10GB": 10 << 30, "10G": 10e9, "512Mi": 512 << 20, "2000000": 2e6,
		"10": 0, "GB": 0, "-1GB": 0, "1.5GB": 0, "10 parsecs": 0, "99999999999TB": 0,
	} {
		var got ByteSize
		if err := got.UnmarshalText([]byte(text)); got != want || (err == nil) != (want > 0) {
			t.Errorf("%q: got %d, %v, want %d", text, got, err, want)
		}
	}
}
