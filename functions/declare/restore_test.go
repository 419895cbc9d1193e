package declare

import (
	"testing"

	"muster/wire"
)

func TestRestore_MarkAndAccept(t *testing.T) {
	r := newFixture()
	r.wantedLog.Put("h", []byte(`{"agents":{"a":{"state":"up","replaces":9}},"x":1}`))
	r.wantedLog.Put("corrupt", []byte(`[`))
	r.wantedLog.Put("deleted", []byte(`{}`))
	r.wantedLog.Delete("deleted", false)
	check := func(hive, want string, wantRevision uint64) {
		t.Helper()
		if got, revision := r.stored(t, hive); got != want || revision != wantRevision {
			t.Errorf("%s is %s at revision %d, want %s at %d", hive, got, revision, want, wantRevision)
		}
	}
	accept := func(hive string) (wire.Declaration, *wire.Error) {
		return callBlocking[wire.Declaration](t, r.accept, struct{}{}, hive)
	}
	if d, err := accept("h"); err != nil || d.Changed {
		t.Errorf("accept without a restore: %+v, %v", d, err)
	}
	for range 2 {
		if err := r.markRestored(t.Context(), "one"); err != nil {
			t.Fatal(err)
		}
	}
	check("h", `{"agents":{"a":{"state":"up"}},"x":1,"restored":{"id":"one","revision":1}}`, 5)
	check("corrupt", `[`, 2)

	r.mustSet(t, "h", "a", wire.Paused)
	for _, changed := range []bool{true, false} {
		if d, err := accept("h"); err != nil || d.Changed != changed || d.Agents["a"].State != wire.Paused {
			t.Errorf("accept: %+v, %v", d, err)
		}
	}
	check("h", `{"agents":{"a":{"state":"paused"}},"x":1,"restored":{"id":"one","revision":1,"accepted":true}}`, 7)
	if _, err := accept("deleted"); err == nil || err.Code != wire.HiveNotDeclared {
		t.Errorf("accept of a deleted hive: %v", err)
	}
	if err := r.markRestored(t.Context(), "two"); err != nil {
		t.Fatal(err)
	}
	check("h", `{"agents":{"a":{"state":"paused"}},"x":1,"restored":{"id":"two","revision":7}}`, 8)
	if marked, _ := r.stored(t, "h"); mustDecode(t, marked).size != mustDecode(t, `{"agents":{"a":{"state":"paused"}},"x":1}`).size {
		t.Error("the mark counts towards the size limit")
	}
}
