package fetch

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"

	"github.com/go-json-experiment/json"

	"muster/wire"
)

func TestCheckAddress(t *testing.T) {
	for _, c := range []struct {
		host, to      string
		isExposed, ok bool
	}{
		{"api.example.org", "192.0.2.1", false, true},
		{"db.internal", "10.0.0.7", false, true},
		{"127.0.0.1", "127.0.0.1", true, true},
		{"localhost", "::1", true, true},
		{"api.example.org", "127.0.0.1", false, false},
		{"api.example.org", "169.254.7.7", false, false},
		{"api.example.org", "fe80::1", false, false},
		{"api.example.org", "0.0.0.0", false, false},
		{"api.example.org", "192.0.2.1", true, false},
	} {
		if err := checkAddress(c.host, netip.MustParseAddr(c.to), c.isExposed); (err == nil) != c.ok {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestFetch(t *testing.T) {
	const secret = "sk/confidential"
	var seen string
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		seen += fmt.Sprintln(r.Method, r.URL.Path, r.Header.Get("Idempotency-Key"), r.Header.Get("Authorization"), r.Header.Get("Content-Type"), string(body))
		switch r.URL.Path {
		case "/moved":
			http.Redirect(w, r, "/elsewhere", http.StatusTemporaryRedirect)
		case "/echo":
			w.Header().Set("Content-Type", "application/json")
			w.Header().Set("Token", secret)
			fmt.Fprintf(w, `{"token":%q}`, r.Header.Get("Authorization"))
		case "/large": // the limit falls within the secret
			fmt.Fprint(w, strings.Repeat("x", maxBody-8), secret, strings.Repeat("x", maxBody))
		case "/binary":
			fmt.Fprint(w, strings.Repeat("\x00", maxBody))
		}
	}))
	defer api.Close()
	fetch := New(func(context.Context, string) ([]byte, error) { return []byte(secret + "\n"), nil }, nil)
	get := func(path string, body []byte) (wire.FetchResponse, string) {
		seen = ""
		response, err := fetch(t.Context(), "id", wire.Fetch{URL: api.URL + path, JSON: body, Secrets: map[string]wire.HeaderSecret{"authorization": {Name: "key", Prefix: "Bearer "}}})
		text, _ := json.Marshal(response)
		if err != nil || strings.Contains(string(text), secret[:6]) {
			t.Fatalf("%s: %.200s, %v", path, text, err)
		}
		return response, string(text)
	}
	if r, _ := get("/echo", []byte(`{"a":1}`)); string(r.JSON) != `{"token":"Bearer [secret]"}` || seen != "POST /echo id Bearer "+secret+" application/json {\"a\":1}\n" {
		t.Errorf("the API has seen %q, and answered %+v", seen, r)
	}
	if r, _ := get("/moved", nil); r.Status != http.StatusTemporaryRedirect || strings.Contains(seen, "elsewhere") {
		t.Errorf("a redirect gives %d, after %s", r.Status, seen)
	}
	for _, path := range []string{"/large", "/binary"} {
		if r, text := get(path, nil); !r.Truncated || r.Body == "" || len(text) > 256<<10 {
			t.Errorf("%s gives %d bytes, truncated: %v", path, len(text), r.Truncated)
		}
	}
	api.Close()
	if _, err := fetch(t.Context(), "id", wire.Fetch{URL: api.URL + "/?token=confidential"}); err == nil || strings.Contains(err.Error(), "confidential") {
		t.Errorf("a closed server gives: %v", err)
	}
}
