package payload

import (
	"testing"

	"muster/wire"
)

func TestDecode_RejectsEmptyOptionalStrings(t *testing.T) {
	for _, c := range []struct {
		into  any
		body  string
		field string // "" if the body is valid
	}{
		{new(wire.Register), `{"address":"h1:80","ttl":""}`, "ttl"},
		{new(wire.Register), `{"lease":"","address":"h1:80"}`, "lease"},
		{new(wire.Register), `{"address":"h1:80","ttl":null}`, ""},
		{new(wire.Lookup), `{"max_age" : "" }`, "max_age"},
		{new(wire.Lookup), `{"max_age":"\u0020"}`, ""}, // the handler validates it
		{new(wire.Set), `{"state":"up","reply":""}`, "reply"},
		{new(wire.Set), `{"state":""}`, "state"},
		{new(wire.Register), `{"address":""}`, ""}, // the handler validates required fields
		{new(wire.Apply), `{"agents":{"a":{"state":"up"},"":{"state":"up"}},"dry_run":true,"reply":""}`, "reply"},
		{new(wire.Page), `{"after":"","limit":1}`, ""},
		{new(wire.JoinRequest), `{"trust_quorum_peers":[{"part_number":""}],"rack_network_config":{"bgp":[{"shaper":"","checker":""}]}}`, ""},
		{new(nested), `{"list":[{"text":"a"},{"text":""}]}`, "list[1].text"},
		{new(nested), `{"map":{"":{},"b":{"pointer":""}}}`, "map.b.pointer"},
		{new(nested), `{"map":{"b":{"free":{"text":""}}},"free":[""],"number":0}`, ""},
	} {
		err := Decode([]byte(c.body), c.into)
		if c.field == "" {
			if err != nil {
				t.Errorf("%s: %v", c.body, err)
			}
			continue
		}
		if e := wire.AsError(err); err == nil || e.Code != wire.InvalidRequest || e.Details["field"] != c.field {
			t.Errorf("%s: %v, want an error for %s", c.body, err, c.field)
		}
	}
}

// nested has optional strings at every depth, and a field of type any.
type nested struct {
	List    []nested          `json:"list,omitempty"`
	Map     map[string]nested `json:"map,omitempty"`
	Text    string            `json:"text,omitempty"`
	Pointer *string           `json:"pointer,omitzero"`
	Free    any               `json:"free,omitempty"`
	Number  int               `json:"number,omitempty"`
}
