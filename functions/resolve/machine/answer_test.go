package machine

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"muster/wire"
)

// start is time zero of these tests. It has a monotonic reading, like the times in a real [Item].
var start = time.Now()

func at(s float64) time.Time { return start.Add(time.Duration(s * float64(time.Second))) }

func recorded(s *wire.Source, last *Found) *Item[*Record] {
	return &Item[*Record]{Key: "mgs", Revision: 7, Value: &Record{Source: s, Answer: last, sourceID: SourceID(s)}}
}

var (
	dnsSource    = &wire.Source{DNS: &wire.DNSSource{Name: "_mgs._tcp.rack.internal"}}
	otherSource  = &wire.Source{DNS: &wire.DNSSource{Name: "_other._tcp.rack.internal"}}
	staticSource = &wire.Source{Static: map[string]string{"mgs1": "[fd00::1]:80", "mgs0": "[fd00::]:80"}}
	leasesSource = &wire.Source{Leases: &struct{}{}}
)

// named returns backends with the given names.
func named(names ...string) []Backend {
	all := []Backend{}
	for i, n := range names {
		all = append(all, Backend{Backend: wire.Backend{Name: n, Address: "[fd00::" + string(rune('1'+i)) + "]:80"}})
	}
	return all
}

func names(all []Backend) string {
	var n []string
	for _, b := range all {
		n = append(n, b.Name)
	}
	return strings.Join(n, " ")
}

// publishedAnswer returns a published answer that was stored at time zero, when it was ageMS old.
func publishedAnswer(s *wire.Source, status string, ageMS int64, ttl time.Duration, reason string, backends ...string) *Item[*Published] {
	return &Item[*Published]{Key: "mgs", Stored: start, Value: &Published{
		Copy: wire.Copy[Backend]{Service: "mgs", Status: status, Complete: true, Backends: named(backends...), AgeMS: ageMS, Reason: reason, Of: SourceID(s)},
		ttl:  ttl,
	}}
}

func gone(c *Item[*Published]) *Item[*Published] { c.Gone = true; return c }

// leased returns a backend's lease. stored and ttl are in seconds.
func leased(name string, stored, ttl float64) Item[*Lease] {
	return Item[*Lease]{Key: "mgs." + name, Revision: 3, Stored: at(stored), Value: &Lease{
		Address: "[fd00::1]:80", Lease: "token", ttl: time.Duration(ttl * float64(time.Second)),
	}}
}

func ended(l Item[*Lease]) Item[*Lease] { l.Value.Ended = true; return l }

func unreadable(name string) Item[*Lease] {
	return Item[*Lease]{Key: "mgs." + name, Revision: 9, Err: errors.New("not JSON")}
}

func TestEvaluate(t *testing.T) {
	disconnected := func(since float64) Staleness { return Staleness{Why: errors.New("disconnected"), Since: at(since)} }
	never := Staleness{Why: errors.New("disconnected"), Since: at(0), Never: true}
	badRecord := &Item[*Record]{Key: "mgs", Revision: 5, Err: errors.New("not JSON")}
	badPublished := &Item[*Published]{Key: "mgs", Stored: start, Err: errors.New("not JSON")}
	last := &Found{Backends: named("a", "b"), Complete: true, ObservedAt: at(-60)}
	for name, c := range map[string]struct {
		snapshot   Snapshot
		staleness  Staleness
		now        float64
		code       wire.Code // of the expected error, if any
		status     string
		backends   string
		age        float64
		incomplete bool
		reason     string // a substring of the reason
	}{
		"no record and no leases": {code: wire.ServiceNotFound},
		"removed":                 {snapshot: Snapshot{Record: recorded(nil, nil)}, code: wire.ServiceNotFound},
		"record cannot be read": {snapshot: Snapshot{Record: badRecord, Leases: []Item[*Lease]{leased("a", 0, 9)}},
			code: wire.CorruptRecord},

		"static":            {snapshot: Snapshot{Record: recorded(staticSource, nil)}, now: 100, status: "fresh", backends: "mgs0 mgs1"},
		"empty static list": {snapshot: Snapshot{Record: recorded(&wire.Source{Static: map[string]string{}}, nil)}, status: "fresh"},
		"static, disconnected": {snapshot: Snapshot{Record: recorded(staticSource, nil)}, staleness: disconnected(3), now: 10, status: "stale", backends: "mgs0 mgs1", age: 7,
			reason: "disconnected"},

		"leases, none":                {snapshot: Snapshot{Record: recorded(leasesSource, nil)}, status: "fresh"},
		"leases without a record":     {snapshot: Snapshot{Leases: []Item[*Lease]{leased("a", 0, 9)}}, status: "fresh", backends: "a"},
		"leases of a removed service": {snapshot: Snapshot{Record: recorded(nil, nil), Leases: []Item[*Lease]{leased("a", 0, 9)}}, status: "fresh", backends: "a"},
		"lease just before its end":   {snapshot: Snapshot{Record: recorded(leasesSource, nil), Leases: []Item[*Lease]{leased("a", 0, 2)}}, now: 1.99, status: "fresh", backends: "a"},
		"lease at its end, not marked as ended": {snapshot: Snapshot{Record: recorded(leasesSource, nil), Leases: []Item[*Lease]{leased("a", 0, 2)}}, now: 2, status: "stale", backends: "a",
			reason: "possibly because of an outage"},
		"last lease ended, no record": {snapshot: Snapshot{Leases: []Item[*Lease]{ended(leased("a", 0, 2))}}, now: 2,
			status: "fresh"},
		"one lease not renewed": {snapshot: Snapshot{Record: recorded(leasesSource, nil), Leases: []Item[*Lease]{leased("a", 0, 2), leased("b", 0, 30), leased("c", 0, 1)}}, now: 3,
			status: "stale", backends: "a b c", age: 2, reason: "possibly because of an outage"},
		"ended": {snapshot: Snapshot{Record: recorded(leasesSource, nil), Leases: []Item[*Lease]{ended(leased("a", 0, 30)), leased("b", 0, 30)}}, status: "fresh", backends: "b"},
		"leases, disconnected: live at the time": {snapshot: Snapshot{Record: recorded(leasesSource, nil), Leases: []Item[*Lease]{leased("a", 0, 2), leased("b", 0, 30)}},
			staleness: disconnected(1), now: 100, status: "stale", backends: "a b", age: 99, reason: "disconnected"},
		"leases, disconnected: overdue at the time": {snapshot: Snapshot{Record: recorded(leasesSource, nil), Leases: []Item[*Lease]{leased("a", 0, 2), leased("b", 0, 30)}},
			staleness: disconnected(3), now: 100, status: "stale", backends: "a b", age: 98, reason: "disconnected"},
		"leases, never seen": {snapshot: Snapshot{Record: recorded(leasesSource, nil)}, staleness: never, now: 1, code: wire.NotResolvedYet},
		"a lease cannot be read": {snapshot: Snapshot{Record: recorded(leasesSource, nil), Leases: []Item[*Lease]{leased("a", 0, 9), unreadable("b")}},
			status: "fresh", backends: "a", incomplete: true, reason: "backend b"},
		"only a lease that cannot be read": {snapshot: Snapshot{Record: recorded(leasesSource, nil), Leases: []Item[*Lease]{unreadable("b")}}, code: wire.CorruptRecord},
		"an old lease and one that cannot be read": {snapshot: Snapshot{Record: recorded(leasesSource, nil), Leases: []Item[*Lease]{ended(leased("a", 0, 2)), unreadable("b")}}, now: 3,
			code: wire.CorruptRecord},

		"dns, never":            {snapshot: Snapshot{Record: recorded(dnsSource, nil)}, code: wire.NotResolvedYet},
		"dns, first answer due": {snapshot: Snapshot{Record: recorded(dnsSource, nil), Copied: publishedAnswer(dnsSource, "unresolved", 0, 0, "SERVFAIL")}, code: wire.NotResolvedYet, reason: "SERVFAIL"},
		"dns, first answer due, no resolver": {snapshot: Snapshot{Record: recorded(dnsSource, nil), Copied: gone(publishedAnswer(dnsSource, "unresolved", 0, 0, "SERVFAIL"))},
			code: wire.NotResolvedYet, reason: "no replica"},
		"dns": {snapshot: Snapshot{Record: recorded(dnsSource, last), Copied: publishedAnswer(dnsSource, "fresh", 500, 5*time.Second, "", "a", "c")},
			now: 1, status: "fresh", backends: "a c", age: 1.5},
		"dns, explicitly empty": {snapshot: Snapshot{Record: recorded(dnsSource, last), Copied: publishedAnswer(dnsSource, "fresh", 0, 5*time.Second, "")},
			now: 1, status: "fresh", age: 1},
		"dns, some kept": {snapshot: Snapshot{Record: recorded(dnsSource, last), Copied: func() *Item[*Published] {
			c := publishedAnswer(dnsSource, "fresh", 0, 5*time.Second, "b: SERVFAIL", "a", "b")
			c.Value.Complete = false
			return c
		}()}, now: 1, status: "fresh", backends: "a b", age: 1, incomplete: true, reason: "b: SERVFAIL"},
		"dns, TTL over, next query in flight": {snapshot: Snapshot{Record: recorded(dnsSource, last), Copied: publishedAnswer(dnsSource, "fresh", 0, 5*time.Second, "", "a")},
			now: 6.5, status: "fresh", backends: "a", age: 6.5},
		"dns, 2 s after its TTL": {snapshot: Snapshot{Record: recorded(dnsSource, last), Copied: publishedAnswer(dnsSource, "fresh", 0, 5*time.Second, "", "a")},
			now: 7, status: "stale", backends: "a", age: 7, reason: "expired and was not refreshed"},
		"dns, 2 s after its TTL, age counted from the answer": {snapshot: Snapshot{Record: recorded(dnsSource, last), Copied: publishedAnswer(dnsSource, "fresh", 6000, 5*time.Second, "", "a")},
			now: 1, status: "stale", backends: "a", age: 7, reason: "expired and was not refreshed"},
		"dns, failing": {snapshot: Snapshot{Record: recorded(dnsSource, last), Copied: publishedAnswer(dnsSource, "stale", 60_000, 5*time.Second, "SERVFAIL", "a")},
			now: 10, status: "stale", backends: "a", age: 70, reason: "SERVFAIL"},
		"dns, no resolver": {snapshot: Snapshot{Record: recorded(dnsSource, last), Copied: gone(publishedAnswer(dnsSource, "fresh", 0, time.Minute, "", "a"))},
			now: 12, status: "stale", backends: "a", age: 12, reason: "no replica is resolving"},
		"dns, copy of another source": {snapshot: Snapshot{Record: recorded(dnsSource, nil), Copied: publishedAnswer(otherSource, "fresh", 0, time.Minute, "", "a")}, code: wire.NotResolvedYet},
		"dns, copy of another source, remembered": {snapshot: Snapshot{Record: recorded(dnsSource, last), Copied: publishedAnswer(otherSource, "fresh", 0, time.Minute, "", "c")},
			status: "stale", backends: "a b", age: 60, reason: "no replica is resolving"},
		"dns, copy cannot be read": {snapshot: Snapshot{Record: recorded(dnsSource, last), Copied: badPublished}, status: "stale", backends: "a b", age: 60, reason: "no replica is resolving"},
		"dns, copy never seen":     {snapshot: Snapshot{Record: recorded(dnsSource, last)}, staleness: never, now: 1, status: "stale", backends: "a b", age: 61, reason: "disconnected"},
		"dns, disconnected": {snapshot: Snapshot{Record: recorded(dnsSource, last), Copied: publishedAnswer(dnsSource, "fresh", 0, time.Minute, "", "a")}, staleness: disconnected(9), now: 10,
			status: "stale", backends: "a", age: 10, reason: "disconnected"},
		"dns, disconnected, first answer due": {snapshot: Snapshot{Record: recorded(dnsSource, nil)}, staleness: disconnected(9), now: 10, code: wire.NotResolvedYet, reason: "disconnected"},
	} {
		t.Run(name, func(t *testing.T) {
			c.snapshot.Service = "mgs"
			now := at(c.now)
			a, err := Evaluate(c.snapshot, c.staleness, now)
			if c.code != "" {
				if e := wire.AsError(err); err == nil || e.Code != c.code || !strings.Contains(e.Message, c.reason) {
					t.Fatalf("got %+v, %v; want %s containing %q", a, err, c.code, c.reason)
				} else if c.code == wire.CorruptRecord && (e.Details["bucket"] == nil || e.Details["key"] == nil || e.Details["revision"] == nil) {
					t.Errorf("details %v lack the location", e.Details)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if a.Status != c.status || names(a.Backends) != c.backends || a.complete == c.incomplete || !strings.Contains(a.reason, c.reason) {
				t.Errorf("got %s %q complete %t %q; want %s %q complete %t %q", a.Status, names(a.Backends), a.complete, a.reason, c.status, c.backends, !c.incomplete, c.reason)
			}
			if a.Status == "fresh" && !c.incomplete && a.reason != "" {
				t.Errorf("a fresh answer has a reason: %s", a.reason)
			}
			if want := time.Duration(c.age * float64(time.Second)); a.age != want || !a.observed.Equal(now.Add(-want)) {
				t.Errorf("age %v, observed %v before now; want %v", a.age, now.Sub(a.observed), want)
			}
		})
	}
}

func TestWithin(t *testing.T) {
	a := Answer{service: "mgs", age: 2 * time.Second, reason: "SERVFAIL"}
	if err := a.Within(2 * time.Second); err != nil {
		t.Errorf("as old as allowed: %v", err)
	}
	e := wire.AsError(a.Within(2*time.Second - 1))
	if e.Code != wire.TooStale || e.Details["age_ms"] != int64(2000) || e.Details["reason"] != "SERVFAIL" {
		t.Errorf("got %v with %v, want TooStale with the age", e, e.Details)
	}
}

// The answer's own encoding must decode as a wire.Answer.
func TestAnswerAsJSON(t *testing.T) {
	expires := time.Date(2030, 1, 2, 3, 4, 5, 600, time.FixedZone("east", 3600))
	a := Answer{
		service: "mgs", source: "dns", Status: "stale", reason: "a \"quoted\" \x00 \xff reason\n", revision: 1<<64 - 1,
		observed: expires, age: 1234 * time.Millisecond, complete: true,
		Backends: []Backend{
			{Backend: wire.Backend{Name: "mgs0", Address: "[fd00::1]:80", Priority: 65535, Weight: 1, ExpiresAt: &expires}, Target: "not shown"},
			{Backend: wire.Backend{Name: "mgs\"1", Address: "10.0.0.1:80"}},
		},
	}
	for _, a := range []Answer{a, {service: "none", observed: start}} {
		raw := a.AppendJSON(nil)
		var got wire.Answer
		dec := json.NewDecoder(strings.NewReader(string(raw)))
		dec.DisallowUnknownFields()
		if err := dec.Decode(&got); err != nil {
			t.Fatalf("%v in %s", err, raw)
		}
		if got.Backends == nil || got.Service != a.service || got.Status != a.Status || got.Complete != a.complete || got.Source != a.source || got.Revision != a.revision ||
			got.AgeMS != a.age.Milliseconds() || !got.ObservedAt.Equal(a.observed) || got.ObservedAt.Location() != time.UTC ||
			got.Reason != strings.ToValidUTF8(a.reason, "\uFFFD") {
			t.Errorf("got %+v of %s", got, raw)
		}
		if !slices.EqualFunc(got.Backends, a.Backends, func(g wire.Backend, w Backend) bool {
			same := (g.ExpiresAt == nil) == (w.ExpiresAt == nil) && (g.ExpiresAt == nil || g.ExpiresAt.Equal(*w.ExpiresAt))
			g.ExpiresAt, w.ExpiresAt = nil, nil
			return same && g == w.Backend
		}) {
			t.Errorf("backends %+v of %s", got.Backends, raw)
		}
	}
}

// Expired must never be true for a live lease, because heartbeats are rejected on its result.
func TestLatestProbe_Expired(t *testing.T) {
	for _, c := range []struct {
		what     string
		lease    Item[*Lease]
		revision uint64
		now      float64
		want     bool
	}{
		{"before its end", leased("a", 0, 2), 3, 1.9, false}, {"at its end", leased("a", 0, 2), 3, 2, true},
		{"another revision", leased("a", 0, 2), 4, 9, false}, {"cannot be read", unreadable("b"), 9, 9, false},
	} {
		latest := &LatestProbe{Open: RenewalWindow{lastProbe: at(c.now), openedAt: at(-9)}}
		if got := latest.Expired(c.lease, c.revision, at(c.now)); got != c.want {
			t.Errorf("%s: %t", c.what, got)
		}
		if (*LatestProbe)(nil).Expired(c.lease, c.revision, at(c.now)) {
			t.Errorf("%s: expired without any probe", c.what)
		}
	}
}
