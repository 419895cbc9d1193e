package registry

import (
	"encoding/base64"
	"strings"
	"testing"

	"github.com/go-json-experiment/json"

	"muster/wire"
)

func TestRedact_Data(t *testing.T) {
	encoded := func(s string) string { return `{"data_base64":"` + base64.StdEncoding.EncodeToString([]byte(s)) + `"}` }
	const notJSON = "[hidden: the data is not valid JSON, so its secret values cannot be found]"
	for data, want := range map[string]string{
		``: ``,
		`{"data": {"stat": "up", "a": ["key", "b"]}}`:      `{"data": {"stat": "up", "a": ["key", "b"]}}`,
		"{\"p\":[{\"md5_auth_key\":\n \"X\" ,\"asn\":1}]}": "{\"p\":[{\"md5_auth_key\":\n \"[hidden]\" ,\"asn\":1}]}",
		`{"MD5AuthKye":12345,"password":{"a":["X"]}}`:      `{"MD5AuthKye":"[hidden]","password":"[hidden]"}`,
		`{"\u006bey":"X","\u006bey":"X"}`:                  `{"\u006bey":"[hidden]","\u006bey":"[hidden]"}`,
		`{"data":"{\"md5_auth_key\":\"X\"}"}`:              `{"data":"[hidden]"}`,
		`["md5_auth_key = 'X'"]`:                           `["[hidden]"]`,
		encoded(`{"md5_auth_key":"X"}`):                    `{"data_base64":"[hidden]"}`,
		encoded(`{"state":"up"}`):                          encoded(`{"state":"up"}`),
		`{"md5_auth_key" "X"}`:                             notJSON,
		`{} "X"`:                                           notJSON,
		"\"\xff\"":                                         notJSON,
	} {
		if got := redact(wire.DeadLetter{Data: data}).Data; got != want {
			t.Errorf("%s is shown as %s, want %s", data, got, want)
		}
	}
}

func TestRedact_HeadersAndSize(t *testing.T) {
	const cause = "md5_auth_key: too long"
	letter := redact(wire.DeadLetter{
		Header: map[string][]string{"Authorization": {"MARKED"}, "X-Url": {"/a?token=MARKED"}, "X-\xff": {"\xff"}, wire.HeaderDeadError: {cause}},
		Data:   `"` + strings.Repeat("é", 400_000) + `"`,
	})
	reply, err := json.Marshal(letter)
	if err != nil || len(reply) > 2*maxShown || strings.Contains(string(reply), "MARKED") || !strings.Contains(string(reply), cause) {
		t.Errorf("%v, %d bytes with the headers %q", err, len(reply), letter.Header)
	}
}
