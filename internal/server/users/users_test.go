package users

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/cmd/muster/cli"
	"muster/internal/custom"
	"muster/internal/server/pki"
	"muster/internal/testing/property"
	"muster/wire"
)

var start = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

func tokenNumber(n int) (t Token) {
	copy(t.Secret[:], fmt.Sprint(n))
	return t
}

// fixture applies each operation's change, and returns the reason of a refusal or "".
type fixture struct {
	Directory
	now time.Time
}

func (f *fixture) commit(c Change, err error) Reason {
	if err != nil {
		return AsRefusal(err).Reason
	}
	f.Apply(c)
	return ""
}

func (f *fixture) add(token int, role string, uses int, by string) Reason {
	return f.commit(f.Add(AddRequest{Role: role, Hash: tokenNumber(token).Hash(), Uses: uses, LifetimeSeconds: 60}, by, f.now))
}

func (f *fixture) enrol(token int, key, name string) Reason {
	secret := tokenNumber(token).Secret
	_, c, err := f.Enrol(EnrolRequest{secret[:], name}, key, name == "declared", f.now)
	return f.commit(c, err)
}

func (f *fixture) revoke(name, id string) Reason {
	return f.commit(f.Revoke(RevokeRequest{name, id}, "admin:root", f.now))
}

func TestDirectory_Rules(t *testing.T) {
	f := &fixture{now: start}
	const root = "admin:root"
	for i, step := range []struct{ got, want Reason }{
		{f.add(1, "hive:h1", 1, root), ""},
		{f.add(2, "hive:h1", 1, root), ""},
		{f.add(1, "hive:h1", 1, root), ""}, // a late retry does not replace the newer token
		{f.enrol(1, "K1", ""), TokenRevoked},
		{f.enrol(9, "K1", ""), TokenUnknown},
		{f.enrol(2, "K1", ""), ""},
		{f.enrol(2, "K1", ""), ""},
		{f.enrol(2, "K2", ""), TokenUsed},
		{f.add(3, "hive:h1", 1, root), Exists},
		{f.add(3, "sled:P:S:h1", 1, root), Exists},

		{f.revoke("hive:h1", "first"), ""},
		{f.enrol(2, "K1", ""), TokenUsed},
		{f.add(3, "sled:P:S:h1", 1, root), ""},
		{f.enrol(3, "K1", ""), KeyUsed},
		{f.enrol(3, "K2", ""), ""},
		{f.revoke("hive:h1", "first"), ""}, // a retry, which leaves the new user alone
		{f.revoke("hive:h1", "second"), NotFound},
		{f.enrol(3, "K2", ""), ""},
		{f.revoke("hive:h2", "third"), NotFound},
		{f.revoke(root, "fourth"), Invalid},

		{f.add(4, AnyHive, 3, root), ""},
		{f.add(5, "hive:promised", 1, root), ""},
		{f.enrol(4, "K3", "h1"), Exists},
		{f.enrol(4, "K3", "declared"), Exists},
		{f.enrol(4, "K3", "promised"), Exists},
		{f.enrol(4, "K3", "a.b"), Invalid},
		{f.enrol(4, "K3", "w1"), ""},
		{f.revoke(TokenPrefix+tokenNumber(4).ID(), "fifth"), ""},
		{f.enrol(4, "K4", "w2"), TokenRevoked},
		{f.enrol(4, "K3", "w1"), ""}, // its user stays

		{f.add(6, "admin:bob", 1, root), ""},
		{f.enrol(6, "K5", ""), ""},
		{f.add(7, "admin:spare", 1, "admin:bob"), ""},
		{f.revoke("admin:bob", "sixth"), ""},
		{f.enrol(7, "K6", ""), TokenRevoked},

		{f.add(8, "function:all", 1, root), Invalid},
		{f.add(8, "operator", 2, root), Invalid},
		{f.add(8, "hive:*", 1, root), Invalid},
	} {
		if step.got != step.want {
			t.Errorf("step %d: got %q, want %q", i, step.got, step.want)
		}
	}
	if f.now = start.Add(time.Minute); f.enrol(5, "K7", "") != TokenExpired {
		t.Error("a token is valid at its expiry")
	}
}

func TestDirectory_FunctionGetsTheAccessOfItsToken(t *testing.T) {
	f, access := &fixture{now: start}, custom.Grants{Sends: []string{"declare.set"}, Events: []string{"rack"}}
	add := func(role string, access custom.Grants) Reason {
		return f.commit(f.Add(AddRequest{Role: role, Hash: tokenNumber(1).Hash(), Uses: 1, LifetimeSeconds: 60, Access: access}, "admin:root", f.now))
	}
	for i, got := range []Reason{
		add("operator", access), add("function:declare", access), add("function:status", access),
		add("function:shop", custom.Grants{Sends: []string{"declare.sett"}}), add("function:shop", custom.Grants{Sends: []string{"declare.view"}}),
		add("function:shop", custom.Grants{Sends: []string{"declare.>"}}), add("function:shop", custom.Grants{Events: []string{"*"}}),
	} {
		if got != Invalid {
			t.Errorf("request %d: got %q", i, got)
		}
	}
	refusal, secret := add("function:shop", access), tokenNumber(1).Secret
	if u, _, err := f.Enrol(EnrolRequest{secret[:], ""}, "K1", false, f.now); refusal != "" || err != nil || !reflect.DeepEqual(u.Access, access) {
		t.Errorf("got %q, %v and the user %+v", refusal, err, u)
	}
}

func TestDirectory_SetAccess(t *testing.T) {
	f := &fixture{now: start}
	set := func(role, id, event string) Reason {
		return f.commit(f.SetAccess(AccessRequest{role, custom.Grants{Events: []string{event}}, id}))
	}
	for i, step := range []struct{ got, want Reason }{
		{f.add(1, "function:shop", 1, "admin:root"), ""},
		{set("function:shop", "first", "rack"), NotFound},
		{f.enrol(1, "K1", ""), ""},
		{set("operator:shop", "first", "rack"), Invalid},
		{set("function:shop", "first", "rack"), ""},
		{set("function:shop", "second", "hive"), ""},
		{set("function:shop", "first", "rack"), ""}, // a late retry
		{f.revoke("function:shop", "third"), ""},
		{set("function:shop", "fourth", "service"), NotFound},
	} {
		if step.got != step.want {
			t.Errorf("step %d: got %q, want %q", i, step.got, step.want)
		}
	}
	if u, _ := f.User("K1"); u.Access.Flags() != "--events hive" {
		t.Errorf("the user has %q", u.Access.Flags())
	}
}

func TestDirectory_OnlyOneFunctionHasASubject(t *testing.T) {
	f := &fixture{now: start}
	add := func(token int, role string, subjects ...string) Reason {
		r := AddRequest{Role: role, Hash: tokenNumber(token).Hash(), Uses: 1, LifetimeSeconds: 60, Access: custom.Grants{Sources: subjects}}
		return f.commit(f.Add(r, "admin:root", f.now))
	}
	set := func(role, id string, subjects ...string) Reason {
		return f.commit(f.SetAccess(AccessRequest{role, custom.Grants{Sources: subjects}, id}))
	}
	for i, step := range []struct{ got, want Reason }{
		{add(1, "operator", "git.>"), Invalid},
		{add(1, "hive", "git.>"), Invalid},
		{add(1, "publisher:git"), Invalid},
		{add(1, "function:a", "_INBOX.>"), Invalid},
		{add(1, "function:a", "git.push.*"), ""},
		{add(2, "function:b", "git.>"), ""},
		{add(3, "publisher:git", "git.>"), ""},
		{f.enrol(1, "K1", ""), ""},
		{f.enrol(2, "K2", ""), Exists},
		{f.enrol(3, "K3", ""), ""},
		{add(4, "function:c", "git.*.repo"), Exists},
		{set("function:a", "first", "git.push.>"), ""},
		{set("function:a", "second", "ci.*"), ""},
		{f.enrol(2, "K2", ""), ""},
		{set("function:a", "third", "git.push.*"), Exists},
		{set("publisher:git", "fourth"), Invalid},
		{set("publisher:git", "fifth", "ci.*"), ""},
		{f.revoke("function:b", "sixth"), ""},
		{set("function:a", "seventh", "git.push.*"), ""},
	} {
		if step.got != step.want {
			t.Errorf("step %d: got %q, want %q", i, step.got, step.want)
		}
	}
}

// In any order of requests, an identity has at most one active user, a revoked key stays revoked,
// and a token enrols no more users than it has uses.
func TestDirectory_Invariants(t *testing.T) {
	roles := []string{"hive:a", "hive:b", "sled:P:S", "sled:P:S:a", "operator:o", AnyHive}
	property.Check(t, func(t *rapid.T) {
		f, revoked := &fixture{now: start}, map[string]bool{}
		token, role := rapid.IntRange(0, 7), rapid.SampledFrom(roles)
		t.Repeat(map[string]func(*rapid.T){
			"add": func(t *rapid.T) {
				f.add(token.Draw(t, "token"), role.Draw(t, "role"), rapid.IntRange(1, 2).Draw(t, "uses"), "admin:root")
			},
			"enrol": func(t *rapid.T) {
				f.enrol(token.Draw(t, "token"), fmt.Sprint("K", token.Draw(t, "key")), rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, "name"))
			},
			"revoke": func(t *rapid.T) { f.revoke(role.Draw(t, "role"), fmt.Sprint(token.Draw(t, "id"))) },
			"wait":   func(*rapid.T) { f.now = f.now.Add(10 * time.Second) },
			"": func(t *rapid.T) {
				held, enrolled := map[string]bool{}, map[string]int{}
				for _, u := range f.Users {
					if enrolled[u.Token]++; u.Revoked != nil {
						revoked[u.Key] = true
						continue
					}
					for _, claim := range claims(u.Role) {
						if held[claim] || revoked[u.Key] {
							t.Fatalf("%+v is active", u)
						}
						held[claim] = true
					}
				}
				for _, g := range f.Grants {
					if enrolled[g.ID] != g.Used || g.Used > g.Uses {
						t.Fatalf("%+v has enrolled %d users", g, enrolled[g.ID])
					}
				}
			},
		})
	})
}

func TestPage_ListsEverythingWithinOneMessage(t *testing.T) {
	labels, longest := map[string]string{}, strings.Repeat("x", 62)
	for i := range wire.LabelsMax {
		labels[fmt.Sprintf("%s%02d", longest, i)] = longest + "xx"
	}
	var d Directory
	const n = 2*pageSize + 1
	for i := range n {
		name := fmt.Sprintf("sled:%s:%[1]s:h%d", longest, i)
		d.Apply(Change{Users: []User{{Role: name, Key: fmt.Sprint(i), PendingLabels: labels}}, Grants: []Grant{{ID: fmt.Sprint(i), Hash: "hidden", Role: name, Labels: labels}}})
	}
	listed := 0
	for page := d.Page(0); ; page = d.Page(page.Next) {
		if text, err := json.Marshal(page); err != nil || len(text) > 1<<20 || strings.Contains(string(text), "hidden") {
			t.Fatalf("a page has %d bytes, or a hash: %v", len(text), err)
		}
		if listed += len(page.Users) + len(page.Grants); page.Next == 0 {
			break
		}
	}
	if listed != 2*n {
		t.Errorf("listed %d of %d", listed, 2*n)
	}
}

var exampleToken = Token{[secretLen]byte{1}, "hive:h1", Cluster{[]string{"n1:4222", "[::1]:4223"}, pki.Pin(strings.Repeat("ab", 32))}}

func TestToken_Text(t *testing.T) {
	text := exampleToken.Text()
	if got, err := ParseToken("\ufeff" + text[:40] + "\r\n " + text[40:] + "\n"); err != nil || !reflect.DeepEqual(got, exampleToken) {
		t.Errorf("got %+v, %v", got, err)
	}
	for i := range len(text) - 1 {
		if _, err := ParseToken(text[:i] + text[i+1:]); err == nil {
			t.Errorf("a token without character %d is accepted", i)
		}
	}
	for _, secret := range []string{text, string(pki.NewSecret().Text())} {
		if hidden := strings.TrimSpace(string(cli.Hide([]byte(secret)))); hidden != "[hidden]" {
			t.Errorf("logs would show %s", hidden)
		}
	}
}

func TestToken_CopiedWithOtherText(t *testing.T) {
	text := exampleToken.Text()
	for _, form := range []string{`"%s"`, "'%s'\r\n", "“%s”", "`%s`", "\u200b%s\u00a0", "# for h1\n%s\n", `export MUSTER_TOKEN="%s"`} {
		if got, err := ParseToken(fmt.Sprintf(form, text)); err != nil || !reflect.DeepEqual(got, exampleToken) {
			t.Errorf("%q: %v", form, err)
		}
	}
	for wrong, cause := range map[string]string{
		"token: " + text: "other text", text + "\n" + text: "other text", string(pki.NewSecret().Text()): "cluster's secret", "<html>": "not a token",
	} {
		if _, err := ParseToken(wrong); err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("%.12q: %v, want %q", wrong, err, cause)
		}
	}
}

func FuzzParseToken(f *testing.F) {
	f.Add(exampleToken.Text())
	f.Fuzz(func(t *testing.T, text string) {
		if token, err := ParseToken(text); err == nil {
			if again, err := ParseToken(token.Text()); err != nil || !reflect.DeepEqual(again, token) {
				t.Errorf("%+v became %+v: %v", token, again, err)
			}
		}
	})
}
