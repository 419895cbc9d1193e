package payload

import (
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"

	"muster/wire"
)

func TestCheckRequired(t *testing.T) {
	type line struct {
		Count int `json:"count"`
	}
	type common struct {
		Owner string `json:"owner"`
	}
	type order struct {
		common
		Parent *line           `json:"parent"`
		Lines  []line          `json:"lines,omitempty"`
		ByName map[string]line `json:"by_name,omitzero"`
		Due    time.Time       `json:"due,omitzero"`
		Cache  int             `json:"-"`
	}
	for body, missing := range map[string]string{
		``:                             "owner",
		`{"owner":null,"parent":null}`: "owner",
		`{"owner":""}`:                 "parent",
		`{"owner":"","parent":null}`:   "",
		`{"owner":"","parent":{}}`:     "parent.count",
		`{"owner":"","parent":null,"due":"2030-01-01T00:00:00Z"}`: "",
		`{"owner":"","parent":null,"lines":[{"count":0},{}]}`:     "lines[1].count",
		`{"owner":"","parent":null,"lines":[null]}`:               "lines[0].count",
		`{"owner":"","parent":null,"by_name":{"a":{}}}`:           "by_name.a.count",
	} {
		err := CheckRequired([]byte(body), reflect.TypeFor[order]())
		if (err == nil) != (missing == "") || err != nil && wire.AsError(err).Message != "field "+missing+" is required" {
			t.Errorf("%s: got %v, want %q to be missing", body, err, missing)
		}
	}
}

func TestDecodeDescribesTheTypesOfCustomFunctions(t *testing.T) {
	for body, want := range map[string]string{
		`{"due":"tomorrow"}`: "field due must be an RFC 3339 time",
		`{"ip":"1.2.3"}`:     "field ip must be a string that is a valid Addr",
		`{"count":300}`:      "field count must be an unsigned integer up to 255",
		`{"offset":-129}`:    "field offset must be an integer from -128 to 127",
	} {
		var request struct {
			Due    time.Time  `json:"due"`
			IP     netip.Addr `json:"ip"`
			Count  uint8      `json:"count"`
			Offset int8       `json:"offset"`
		}
		if err := Decode([]byte(body), &request); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", body, err, want)
		}
	}
}
