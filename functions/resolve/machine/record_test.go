package machine

import (
	"strings"
	"testing"

	"muster/wire"
)

func TestRecord(t *testing.T) {
	r := &Record{}
	if !r.Define(dnsSource, start) || r.Define(&wire.Source{DNS: &wire.DNSSource{Name: dnsSource.DNS.Name}}, start) {
		t.Error("only a new source must count as a change")
	}
	of := r.sourceID
	if !r.SaveAnswer(of, Found{Backends: named("a"), Complete: true}) || r.SaveAnswer(of, Found{Backends: named("a"), Complete: true, ObservedAt: at(9)}) {
		t.Error("only a new answer must count as a change")
	}
	expires := at(5)
	same := named("a")
	same[0].ExpiresAt = &expires
	if r.SaveAnswer(of, Found{Backends: same, Complete: true}) {
		t.Error("a refresh counted as a change")
	}
	if !r.SaveAnswer(of, Found{Backends: same, Complete: false}) || r.Answer.Backends[0].ExpiresAt != nil {
		t.Error("an incomplete answer must count as a change, and expiry times must not be stored")
	}
	if r.SaveAnswer("another", Found{Backends: named("b")}) || names(r.Answer.Backends) != "a" {
		t.Error("the answer of another source was saved")
	}
	withServers := &wire.Source{DNS: &wire.DNSSource{Name: dnsSource.DNS.Name, Servers: []string{"[::1]:53"}}}
	if !r.Define(withServers, start) || r.Answer != nil || r.sourceID == of {
		t.Error("other servers must count as a new source, without an answer")
	}
	if !r.Define(staticSource, start) || names(r.Answer.Backends) != "mgs0 mgs1" {
		t.Errorf("a static list must be its own answer: %+v", r.Answer)
	}
	r.Remove()
	if r.Source != nil || r.Answer != nil || r.SaveAnswer("", Found{}) {
		t.Errorf("after Remove, the record is %+v", r)
	}
	if !r.Define(staticSource, start) {
		t.Error("a removed service cannot be defined again")
	}
}

func TestRecordPreservesUnknownFields(t *testing.T) {
	r, err := DecodeRecord([]byte(`{"n":9007199254740993,"source":{"leases":{}},"o":{"b":1,"a":[2]}}`))
	if err != nil {
		t.Fatal(err)
	}
	for _, change := range []func(){
		func() { r.SaveAnswer(r.sourceID, Found{Backends: named("a")}) }, func() { r.Define(staticSource, start) }, r.Remove,
	} {
		change()
		if out := string(Encode(r)); !strings.Contains(out, `"n":9007199254740993`) || !strings.Contains(out, `"o":{"b":1,"a":[2]}`) {
			t.Errorf("written again as %s", out)
		}
	}
}

func TestMalformedRecordIsRejected(t *testing.T) {
	for _, value := range []string{``, `7`, `[]`, `{"source":{}}`, `{"source":{"consul":{}}}`, `{"source":7}`, `{"source":{"static":[]}}`, `{"answer":{"backends":{}}}`, `{"source":{"dns":{"name":1}}}`} {
		if r, err := DecodeRecord([]byte(value)); err == nil {
			t.Errorf("%s was read as %+v", value, r)
		}
	}
}

func TestDecodePublished(t *testing.T) {
	c, err := DecodePublished([]byte(`{"status":"fresh","ttl":"5s","backends":[{"name":"a","address":"[fd00::1]:80"}],"new_member":1}`))
	if err != nil || c.ttl.Seconds() != 5 || names(c.Backends) != "a" {
		t.Errorf("got %+v, %v", c, err)
	}
	for _, value := range []string{``, `{}`, `{"status":"good"}`, `{"status":"fresh","ttl":"5"}`, `{"status":"fresh","age_ms":"1"}`, `_resolver 8XY`} {
		if c, err := DecodePublished([]byte(value)); err == nil {
			t.Errorf("%s was read as %+v", value, c)
		}
	}
}

// Encode must not panic on invalid UTF-8, because that would crash the resolver and each successor.
func TestEncodeAcceptsInvalidUTF8(t *testing.T) {
	c, err := DecodePublished(Encode(&Published{Copy: wire.Copy[Backend]{Status: "stale", Reason: "server caf\xe9 refused"}}))
	if err != nil || c.Reason != "server caf\uFFFD refused" {
		t.Errorf("got %+v, %v", c, err)
	}
}
