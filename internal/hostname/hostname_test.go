package hostname

import (
	"strings"
	"testing"
)

func TestValid(t *testing.T) {
	for _, name := range []string{"h1", "3f2a9c1b0d4e", "10.rack.1a", "H1.Example.org.", "shop_web_1", "ip-10-0-0-5", strings.Repeat("a", 63)} {
		if !Valid(name) {
			t.Errorf("%q is refused", name)
		}
	}
	for _, name := range []string{
		"", ".", "a..b", "-h1", "h1-", "h1:80", "h 1", "h1\n", "hôte", "4222", "10.0.0.256", "10.0.5.", strings.Repeat("a", 64), strings.Repeat("a.", 127) + "a",
	} {
		if Valid(name) {
			t.Errorf("%q is accepted", name)
		}
	}
}
