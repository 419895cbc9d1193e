package machine

import (
	"strings"
	"testing"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

func TestLease(t *testing.T) {
	given := func() *Lease {
		return &Lease{Address: "[fd00::1]:80", Lease: "t1", TTL: "10s", ttl: 10 * time.Second, ExpiresAt: at(10).UTC(), Rest: jsontext.Value(`{"more":9007199254740993}`)}
	}
	over := func() *Lease { l := given(); l.Ended = true; return l }
	for name, c := range map[string]struct {
		before *Lease
		do     func(*Lease) bool
		ok     bool
		token  string
		ends   float64
	}{
		"register the first":             {&Lease{}, func(l *Lease) bool { return l.Register("", "t2", "[fd00::2]:80", time.Minute, at(5)) }, true, "t2", 65},
		"register over a live one":       {given(), func(l *Lease) bool { return l.Register("", "t2", "[fd00::2]:80", time.Minute, at(5)) }, true, "t2", 65},
		"register over an ended one":     {over(), func(l *Lease) bool { return l.Register("", "t2", "[fd00::2]:80", time.Minute, at(5)) }, true, "t2", 65},
		"register with the same token":   {given(), func(l *Lease) bool { return l.Register("t1", "t2", "[fd00::2]:80", time.Minute, at(5)) }, true, "t1", 65},
		"register with another token":    {given(), func(l *Lease) bool { return l.Register("t0", "t2", "[fd00::2]:80", time.Minute, at(5)) }, false, "t1", 10},
		"register with an unknown token": {&Lease{}, func(l *Lease) bool { return l.Register("t0", "t2", "[fd00::2]:80", time.Minute, at(5)) }, false, "", 0},
		"register with an ended one":     {over(), func(l *Lease) bool { return l.Register("t1", "t2", "[fd00::2]:80", time.Minute, at(5)) }, false, "t1", 10},
		"renew":                          {given(), func(l *Lease) bool { return l.Renew("t1", at(5)) }, true, "t1", 15},
		"renew with another token":       {given(), func(l *Lease) bool { return l.Renew("t0", at(5)) }, false, "t1", 10},
		"renew nothing":                  {&Lease{}, func(l *Lease) bool { return l.Renew("", at(5)) }, false, "", 0},
		"renew an ended one":             {over(), func(l *Lease) bool { return l.Renew("t1", at(5)) }, false, "t1", 10},
		"end":                            {given(), func(l *Lease) bool { return l.End("t1") }, true, "t1", 10},
		"end with another token":         {given(), func(l *Lease) bool { return l.End("t0") }, false, "t1", 10},
		"end nothing":                    {&Lease{}, func(l *Lease) bool { return l.End("") }, false, "", 0},
		"end twice":                      {over(), func(l *Lease) bool { return l.End("t1") }, false, "t1", 10},
	} {
		t.Run(name, func(t *testing.T) {
			given := *c.before
			l := &given
			was := string(Encode(l))
			if ok := c.do(l); ok != c.ok {
				t.Fatalf("got %t", ok)
			}
			if !c.ok {
				if now := string(Encode(l)); now != was {
					t.Errorf("refused, but the lease changed to %s", now)
				}
				return
			}
			if l.Lease != c.token || !l.ExpiresAt.Equal(at(c.ends)) {
				t.Errorf("lease %s until %v, want %s until %v", l.Lease, l.ExpiresAt.Sub(start), c.token, c.ends)
			}
			if c.before.Rest != nil && string(l.Rest) != string(c.before.Rest) {
				t.Errorf("the unknown fields became %s", l.Rest)
			}
			want := l.ttl + leaseRetention
			if l.Ended {
				want = EndedTTL
			}
			if l.KeyTTL() != want || want < time.Second {
				t.Errorf("stored for %v", l.KeyTTL())
			}
		})
	}
}

func TestLeasePreservesUnknownFields(t *testing.T) {
	l, err := DecodeLease([]byte(`{"address":"[fd00::1]:80","lease":"t","ttl":"10s","expires_at":"2030-01-01T00:00:00Z","n":9007199254740993,"o":{"b":1,"a":[2]}}`))
	if err != nil {
		t.Fatal(err)
	}
	l.Renew("t", start)
	if out := string(Encode(l)); !strings.Contains(out, `"n":9007199254740993`) || !strings.Contains(out, `"o":{"b":1,"a":[2]}`) {
		t.Errorf("written again as %s", out)
	}
}

func TestMalformedLeaseIsRejected(t *testing.T) {
	for _, value := range []string{
		``, `null`, `7`, `[]`, `{}`, `{"lease":"t","ttl":"10s"}`, `{"address":"[fd00::1]:80","lease":"t"}`,
		`{"address":"[fd00::1]:80","lease":"t","ttl":"999ms"}`, `{"address":"[fd00::1]:80","lease":"t","ttl":"61m"}`, `{"address":"[fd00::1]:80","lease":"t","ttl":10}`,
		`{"address":"fd00::1:80","lease":"t","ttl":"10s"}`, `{"address":7,"lease":"t","ttl":"10s"}`,
	} {
		if l, err := DecodeLease([]byte(value)); err == nil {
			t.Errorf("%s was read as %+v", value, l)
		}
	}
}

func TestTTL(t *testing.T) {
	for s, want := range map[wire.LeaseTTL]time.Duration{"": 30 * time.Second, "1s": time.Second, "1000ms": time.Second, "1h": time.Hour, "60m": time.Hour, "1.5s": 1500 * time.Millisecond} {
		if got, err := TTLOf(s); err != nil || got != want {
			t.Errorf("%q: %v, %v", s, got, err)
		}
	}
	for _, s := range []wire.LeaseTTL{"0", "0s", "-1s", "500ms", "999999999ns", "1h0m0.000000001s", "10", "ten", "1e12", "1e12s", "10000h", " 10s", "10s ", "300000000h"} {
		_, err := TTLOf(s)
		if e := wire.AsError(err); err == nil || e.Code != wire.InvalidRequest || e.Details["field"] != "ttl" || !strings.Contains(e.Message, "1s to 1h") {
			t.Errorf("%q: %v", s, err)
		}
	}
}

// The error tells a backend if another process has taken its name, and otherwise advises
// registering again.
func TestErrExpired_ReportsAReplacement(t *testing.T) {
	held := &Lease{Lease: "t1"}
	for what, c := range map[string]struct {
		lease *Lease
		over  bool
		taken bool
	}{
		"another holder":          {held, false, true},
		"another holder, expired": {held, true, false},
		"another holder, ended":   {&Lease{Lease: "t1", Ended: true}, false, false},
		"no holder":               {&Lease{}, false, false},
	} {
		e := wire.AsError(c.lease.ErrExpired("mgs", "mgs0", c.over))
		if e.Code != wire.LeaseExpired || e.Details["taken"] != c.taken || strings.Contains(e.Message, "another") != c.taken {
			t.Errorf("%s: %s, %v", what, e.Message, e.Details)
		}
	}
}
