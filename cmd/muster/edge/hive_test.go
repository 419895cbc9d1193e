package edge

import "testing"

func TestHiveFlags_Address(t *testing.T) {
	for address, valid := range map[string]bool{
		"10.0.0.5": true, "fd00::1": true, "h1": true, "3f2a9c1b0d4e": true, "h1.rack.example.": true,
		"10.0.0.5:80": false, "[fd00::1]": false, "0.0.0.0": false, "10.0.0.256": false, "http://h1": false, "-h1": false,
	} {
		if err := (hiveFlags{Address: address}).validate(""); (err == nil) != valid {
			t.Errorf("%q: %v", address, err)
		}
	}
}
