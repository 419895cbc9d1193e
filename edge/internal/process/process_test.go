package process

import (
	"slices"
	"testing"
)

// An operator who runs a command with an agent's environment must not lose their shell.
func TestDescendants_ACopiedMarkDoesNotClaimItsSession(t *testing.T) {
	shell := member{Stat: Stat{ID: ID{PID: 20}, Parent: 1, Group: 20, Session: 20}}
	marked := member{Stat: Stat{ID: ID{PID: 21}, Parent: 20, Group: 20, Session: 20}, proven: true}
	if got := selectMembers([]member{shell, marked}, 10); !slices.Equal(got, []member{marked}) {
		t.Errorf("%+v", got)
	}
}

// Processes that released versions started carry marks in these formats.
func TestMark_KeepsItsFormat(t *testing.T) {
	const agent = "runner/h1/af63 web a19a6d57 4711 99"
	for value, want := range map[string]Mark{
		agent:                      {"runner/h1/af63", [2]string{"web", "a19a6d57"}, ID{4711, 99}},
		"hive/h1/af63 12 34 56 78": {"hive/h1/af63", [2]string{"12", "34"}, ID{56, 78}},
		"hive/h1/af63 12 34":       {Owner: "hive/h1/af63", Detail: [2]string{"12", "34"}},
		"":                         {},
		"a b":                      {},
		"a b c 1":                  {},
		"a b c d e":                {},
		"a b c 1 2 3":              {},
	} {
		if got := (Env{"MM=x", "M=" + value}).Mark("M"); got != want {
			t.Errorf("%q: got %#v, want %#v", value, got, want)
		}
	}
	if got := (Env{"M=" + agent}).Mark("M").String(); got != agent {
		t.Errorf("got %q, want %q", got, agent)
	}
}

func FuzzParseStat(f *testing.F) {
	f.Add("1 (a) b) Z 0 1 1 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0 55")
	f.Fuzz(func(_ *testing.T, text string) {
		_, _ = parseStat(1, []byte(text))
		Env{"M=" + text}.Mark("M")
	})
}
