package deployment

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/internal/testing/property"
	"muster/wire"
)

func digest(n int) string { return fmt.Sprintf("%064x", n) }

func accept(r *Record) { r.Settle("f", r.Attempt, wire.FunctionGrants{}, "") }

func withVersions(n int) *Record {
	r := &Record{}
	for i := range n {
		r.Deploy(digest(i+1), "", time.Time{})
		accept(r)
	}
	return r
}

func TestRollBack_NeverReturnsToAVersionThatWasRolledBack(t *testing.T) {
	r := withVersions(3)
	back := func(to, want int) {
		t.Helper()
		if _, err := r.RollBack(to); err != nil {
			t.Fatal(err)
		} else if again, _ := r.RollBack(to); again {
			t.Error("a repeat during the rollback has changed it")
		}
		if accept(r); r.Live != want {
			t.Fatalf("version %d is live, want %d", r.Live, want)
		}
	}
	back(0, 2)
	r.Deploy(digest(4), "", time.Time{})
	accept(r)
	back(0, 2)
	back(0, 1)
	if _, err := r.RollBack(0); err == nil {
		t.Error("version 1 was rolled back")
	}
	back(3, 3)
	back(0, 1)
}

func TestRollBack_WithdrawsAPendingVersion(t *testing.T) {
	r := withVersions(2)
	r.Deploy(digest(3), "", time.Time{})
	attempt := r.Attempt
	if changed, err := r.RollBack(0); !changed || err != nil {
		t.Fatal(changed, err)
	}
	if r.Settle("f", attempt, wire.FunctionGrants{}, "") || r.Live != 2 || r.Candidate.Number != 0 {
		t.Errorf("a late verdict has left %+v", r)
	}
}

func TestSettle_ManyBadVersionsKeepTheGoodOne(t *testing.T) {
	r := withVersions(1)
	for i := range 3 * MaxVersions {
		r.Deploy(digest(i+2), "", time.Time{})
		accept(r)
		if _, err := r.RollBack(0); err != nil {
			t.Fatal(err)
		}
		if accept(r); r.Live != 1 {
			t.Fatalf("version %d is live", r.Live)
		}
	}
}

func TestSettle_RefusesWithACommandThatKeepsTheOtherGrants(t *testing.T) {
	r := withVersions(1)
	r.Grants = wire.FunctionGrants{Sends: []string{"declare.set"}, Subjects: []string{"git.push.*", "mail.*"}}
	r.Deploy(digest(2), "", time.Time{})
	r.Settle("f", r.Attempt, wire.FunctionGrants{Subjects: []string{"git.>"}, Origins: []string{"http://[::1]:81"}, Secrets: []string{"key"}}, "")
	want := "muster function grant f --sends declare.set --subjects 'git.>,mail.*' --origins 'http://[::1]:81' --secrets key"
	if r.Live != 1 || !strings.HasSuffix(r.Refusal, want) {
		t.Errorf("version %d is live, with the refusal: %s", r.Live, r.Refusal)
	}
}

func TestRecord_Properties(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		r, digests := &Record{}, map[int]string{}
		t.Repeat(map[string]func(*rapid.T){
			"deploy":    func(t *rapid.T) { r.Deploy(digest(rapid.IntRange(1, 9).Draw(t, "module")), "", time.Time{}) },
			"roll back": func(t *rapid.T) { _, _ = r.RollBack(rapid.IntRange(0, r.Last+1).Draw(t, "to")) },
			"accept":    func(*rapid.T) { accept(r) },
			"remove":    func(*rapid.T) { r.Remove() },
			"refuse, or accept late": func(t *rapid.T) {
				before := r.Clone()
				if rapid.Bool().Draw(t, "late") {
					r.Settle("f", r.Attempt-1, wire.FunctionGrants{}, "")
				} else {
					r.Settle("f", r.Attempt, wire.FunctionGrants{}, "no")
				}
				if r.Live != before.Live || len(r.Versions) != len(before.Versions) {
					t.Fatalf("%+v became %+v", before, r)
				}
			},
			"": func(t *rapid.T) {
				var err error
				if r, err = Decode(r.Encode()); err != nil || len(r.Versions) > MaxVersions {
					t.Fatalf("%+v: %v", r, err)
				}
				for _, v := range r.Versions {
					if first, isKnown := digests[v.Number]; isKnown && first != v.SHA256 || v.Number == r.Live && v.RolledBack {
						t.Fatalf("version %d has changed its module, or is live and rolled back: %+v", v.Number, r)
					}
					digests[v.Number] = v.SHA256
				}
				if !slices.IsSortedFunc(r.Versions, func(a, b wire.FunctionVersion) int { return a.Number - b.Number }) {
					t.Fatalf("%+v", r)
				}
			},
		})
	})
}

func TestDecode(t *testing.T) {
	for _, value := range []string{``, `null`, `[]`, `{"live":1}`, `{"candidate":{"number":1,"sha256":"../x"}}`, `{"grants":{"subjects":["muster.>"]}}`} {
		if _, err := Decode([]byte(value)); err == nil {
			t.Errorf("%s is accepted", value)
		}
	}
	r, err := Decode([]byte(`{"later":[1]}`))
	if r.Deploy(digest(1), "", time.Time{}); err != nil || !r.Remove() || !strings.Contains(string(r.Encode()), `"later":[1]`) {
		t.Errorf("a newer release's field is lost: %s, %v", r.Encode(), err)
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(withVersions(2).Encode())
	f.Fuzz(func(t *testing.T, value []byte) {
		if r, err := Decode(value); err == nil {
			if _, err := Decode(r.Encode()); err != nil {
				t.Fatalf("%s is stored as %s: %v", value, r.Encode(), err)
			}
		}
	})
}
