package spec

import (
	"encoding/base64"
	"strings"
	"testing"

	"muster/wire"
)

func TestSenderOf_ReturnsTheAuthenticatedUser(t *testing.T) {
	token := "e30." + base64.RawURLEncoding.EncodeToString([]byte(`{"sub":"UKEY","name":"alice"}`)) + ".signed"
	for info, want := range map[string]string{
		`{"acc":"A","user":"alice","name":"mallory"}`: "alice",
		`{"user":"UKEY","host":"127.0.0.1"}`:          "UKEY",
		`{"user":"mallory","jwt":"` + token + `"}`:    "UKEY",
		`{"user":"mallory","jwt":"broken"}`:           "",
		`{"acc":"A"}`:                                 "",
		`{"user":7}`:                                  "",
		`alice`:                                       "",
		`{"user":"` + strings.Repeat("x", 300) + `"}`: strings.Repeat("x", maxRequesterLen),
		`{"user":"` + strings.Repeat("x", maxRequesterLen-1) + `\u00e9..."}`: strings.Repeat("x", maxRequesterLen-1),
	} {
		for range 2 { // the second call hits the cache
			if got := SenderOf(map[string][]string{wire.HeaderRequestInfo: {info}}); got != want {
				t.Errorf("%.80s: %q, want %q", info, got, want)
			}
		}
	}
	if got := SenderOf(map[string][]string{"nats-request-info": {`{"user":"mallory"}`}}); got != "" {
		t.Errorf("a header in another letter case, which callers can forge, yields: %q", got)
	}
}
