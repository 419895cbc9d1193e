package machine

import (
	"encoding/json"
	"errors"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/internal/testing/property"
	"muster/wire"
)

// drawSnapshot draws an arbitrary snapshot of a service, which may be inconsistent or corrupt.
func drawSnapshot(t *rapid.T) Snapshot {
	s := Snapshot{Service: "mgs"}
	some := func(label string) []string {
		return rapid.SliceOfNDistinct(rapid.SampledFrom([]string{"a", "b", "c"}), 0, 3, rapid.ID[string]).Draw(t, label)
	}
	if rapid.Bool().Draw(t, "has a record") {
		sources := []*wire.Source{nil, dnsSource, otherSource, staticSource, {Static: map[string]string{}}, leasesSource}
		s.Record = recorded(rapid.SampledFrom(sources).Draw(t, "source"), nil)
		if rapid.Bool().Draw(t, "has an answer") {
			s.Record.Value.Answer = &Found{Backends: named(some("recorded")...), ObservedAt: at(rapid.Float64Range(-100, 100).Draw(t, "recorded at"))}
		}
		if rapid.IntRange(0, 9).Draw(t, "record") == 0 {
			s.Record.Value, s.Record.Err = nil, errors.New("not JSON")
		}
	}
	if rapid.Bool().Draw(t, "has a copy") {
		status := rapid.SampledFrom([]string{"fresh", "stale", "unresolved"}).Draw(t, "status")
		ttl := time.Duration(rapid.IntRange(0, 60).Draw(t, "ttl")) * time.Second
		s.Copied = publishedAnswer(rapid.SampledFrom([]*wire.Source{dnsSource, otherSource, leasesSource}).Draw(t, "copy of"), status,
			rapid.Int64Range(0, 100_000).Draw(t, "age"), ttl, "", some("copied")...)
		s.Copied.Gone = rapid.Bool().Draw(t, "gone")
		if rapid.IntRange(0, 9).Draw(t, "copy") == 0 {
			s.Copied.Value, s.Copied.Err = nil, errors.New("not JSON")
		}
	}
	for _, name := range some("leases") {
		l := leased(name, rapid.Float64Range(-20, 20).Draw(t, "stored"), rapid.Float64Range(1, 20).Draw(t, "ttl of lease"))
		switch rapid.IntRange(0, 5).Draw(t, "lease") {
		case 0:
			l = ended(l)
		case 1:
			l = unreadable(name)
		}
		s.Leases = append(s.Leases, l)
	}
	return s
}

func TestEvaluate_EmptyOnlyIfTheSourceIsEmpty(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		s, now := drawSnapshot(t), at(rapid.Float64Range(0, 30).Draw(t, "now"))
		d := Staleness{}
		if rapid.Bool().Draw(t, "disconnected") {
			d = Staleness{Why: errors.New("disconnected"), Since: at(rapid.Float64Range(-10, 0).Draw(t, "since")), Never: rapid.Bool().Draw(t, "never seen")}
		}
		a, err := Evaluate(s, d, now)
		if err != nil {
			code := wire.AsError(err).Code
			if code == wire.ServiceNotFound && s.kind() != "" {
				t.Fatalf("not found, although the source is %s", s.kind())
			}
			if !slices.Contains([]wire.Code{wire.ServiceNotFound, wire.NotResolvedYet, wire.CorruptRecord}, code) {
				t.Fatalf("Evaluate returned an undocumented error: %v", err)
			}
			return
		}
		if a.age < 0 || a.observed.After(now) && a.source != wire.SourceDNS {
			t.Fatalf("age %v, observed %v after now", a.age, a.observed.Sub(now))
		}
		if a.Status != wire.StatusFresh {
			if a.Status != wire.StatusStale || a.reason == "" && s.Copied == nil {
				t.Fatalf("%s for the reason %q", a.Status, a.reason)
			}
			return
		}
		if d.Why != nil {
			t.Fatal("fresh although the snapshot is stale")
		}
		if a.source == wire.SourceDNS && (s.Copied == nil || s.Copied.Gone || s.Copied.Err != nil || s.Copied.Value.Status != wire.StatusFresh ||
			a.age > s.Copied.Value.ttl+2*time.Second) {
			t.Fatalf("fresh at an age of %v, although the published answer is not", a.age)
		}
		if len(a.Backends) > 0 {
			return
		}
		switch a.source {
		case wire.SourceStatic:
			if len(s.Record.Value.Source.Static) > 0 {
				t.Fatal("a static list was lost")
			}
		case wire.SourceLeases:
			for _, l := range s.Leases {
				if l.Err != nil || !l.Value.Ended {
					t.Fatalf("the answer is empty despite the lease %+v", l)
				}
			}
		case wire.SourceDNS:
			if len(s.Copied.Value.Backends) > 0 {
				t.Fatal("the published backends were lost")
			}
		}
	})
}

// FuzzDecode checks that any value written directly to a bucket is decoded or rejected with an
// error.
func FuzzDecode(f *testing.F) {
	for _, s := range []string{
		`{"address":"[fd00::1]:80","lease":"t","ttl":"10s","expires_at":"2030-01-01T00:00:00Z","more":{"a":1}}`,
		`{"source":{"static":{"a":"[fd00::1]:80"}},"answer":{"backends":[{"name":"a","address":"[fd00::1]:80","priority":0,"weight":0}],"complete":true,"observed_at":"2030-01-01T00:00:00Z"},"x":9007199254740993}`,
		`{"source":{"dns":{"name":"_a._tcp.b","servers":["[::1]:53"]}}}`, `{"source":{"leases":{}}}`, `{}`, `{"source":{}}`, `{"source":null}`,
		`{"service":"mgs","status":"fresh","complete":true,"backends":[],"source":"dns","observed_at":"2030-01-01T00:00:00Z","age_ms":1,"reason":"","ttl":"5s","of":"x"}`,
		`{"status":"fresh","ttl":"-5s","age_ms":-9223372036854775808}`, `null`, `[]`, `7`, ``, `{"answer":{"backends":null}}`, `{"source":{"static":{"":""},"leases":{}}}`,
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, value []byte) {
		now := start
		s := Snapshot{Service: "mgs"}
		if l, err := DecodeLease(value); err == nil {
			if l.ttl < minTTL || l.ttl > MaxTTL || l.Address == "" {
				t.Errorf("a lease of %v for %q", l.ttl, l.Address)
			}
			again, err := DecodeLease(Encode(l))
			if err != nil || again.ttl != l.ttl || again.Lease != l.Lease || again.Address != l.Address {
				t.Errorf("%s came back as %+v, %v", value, again, err)
			}
			s.Leases = append(s.Leases, Item[*Lease]{Key: "mgs.a", Value: l, Stored: now})
		}
		if r, err := DecodeRecord(value); err == nil {
			again, err := DecodeRecord(Encode(r))
			if err != nil || again.sourceID != r.sourceID || again.Source.Kind() != r.Source.Kind() {
				t.Errorf("%s came back as %+v, %v", value, again, err)
			}
			s.Record = &Item[*Record]{Key: "mgs", Value: r}
		}
		if c, err := DecodePublished(value); err == nil {
			if s.Record != nil {
				c.Of = s.Record.Value.sourceID
			}
			s.Copied = &Item[*Published]{Key: "mgs", Value: c, Stored: now}
		}
		if a, err := Evaluate(s, Staleness{}, now); err == nil {
			var out wire.Answer
			if raw := a.AppendJSON(nil); json.Unmarshal(raw, &out) != nil || out.AgeMS < 0 {
				t.Errorf("an answer that cannot be read: %s", raw)
			}
		}
	})
}
