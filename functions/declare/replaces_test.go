package declare

import (
	"strings"
	"testing"

	"muster/wire"
)

func TestForeignReplaces_NeverSurvivesAWrite(t *testing.T) {
	const copied = `put {"a":{"state":"up","replaces":4}};`
	for script, want := range map[string]string{
		copied + `set b up`:            `{"a":{"state":"up"},"b":{"state":"up"}}`,
		copied + `set a paused`:        `{"a":{"state":"paused"}}`,
		copied + `undo {"revision":1}`: `{"a":{"state":"offline"}}`,
		copied + `set a paused; elsewhere; set b up; set b paused; undo {"revision":2}`: `{"a":{"state":"up"},"b":{"state":"paused"}}`,
		copied + `set b up; undo {"revision":1}`:                                        `{"a":{"state":"offline"},"b":{"state":"up"}}`,
		copied + `set b up; undo {"to_revision":1,"if_revision":2}`:                     `{"a":{"state":"up"},"b":{"state":"offline"}}`,
		copied + `remove; undo {"revision":2}`:                                          `{"a":{"state":"offline"}}`,
		`put {"a":{"state":"up","replaces":1}}; set a paused`:                           `{"a":{"state":"paused"}}`,
		`put {"a":{"state":"destroyed","replaces":9}}; create a up; set a paused`:       `{"a":{"state":"paused","replaces":1}}`,
	} {
		r := newFixture()
		outcome := r.script(t, script)
		if got, _ := r.stored(t, "h"); got != `{"agents":`+want+`}` {
			t.Errorf("%s: %s, stored %s, want %s", script, outcome, got, want)
		}
	}
}

func TestForeignReplaces_KeepsACreateOfTheSameWrite(t *testing.T) {
	d, _, _ := applyToCopy(mustDecode(t, `{"agents":{"a":{"state":"destroyed"},"b":{"state":"up","replaces":7}}}`), largeLimit, createAs("a", wire.Up))
	d, _, _ = applyToCopy(d, largeLimit, setTo("a", wire.Paused))
	if got := encodeString(d); got != `{"agents":{"a":{"state":"paused","replaces":7},"b":{"state":"up"}}}` {
		t.Error(got)
	}
	checkSize(t, d)
}

func TestForeignReplaces_CarriedForwardIsNoChangeToUndo(t *testing.T) {
	got := newFixture().script(t, strings.Repeat(`put {"a":{"state":"up","replaces":1}};`, 2)+`undo {"revision":2}`)
	if got != "false {a:{up}}" {
		t.Error(got)
	}
}
