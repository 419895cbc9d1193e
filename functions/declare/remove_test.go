package declare

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"muster/runtime"
	"muster/runtime/store"
	"muster/wire"
)

// relabel sends a label request for hive h, and returns a summary of the reply or the error code.
func (r *fixture) relabel(t *testing.T, body string) string {
	t.Helper()
	request := &runtime.Request[wire.Label]{IDs: []string{"h"}}
	if err := json.Unmarshal([]byte(body), &request.Body); err != nil {
		t.Fatal(err)
	}
	done, err := r.label(t.Context(), request)
	if err != nil {
		return string(wire.AsError(err).Code)
	}
	return fmt.Sprint(done.(wire.Labelled).Changed, done.(wire.Labelled).Labels)
}

func TestLabel(t *testing.T) {
	r := newFixture()
	log := r.labelLog.(*store.Memory)
	log.Put("h", []byte(`{"labels":{"old":"x"},"note":1.50}`))
	var many []string
	for i := range wire.LabelsMax {
		many = append(many, fmt.Sprintf(`"k%d":"v"`, i))
	}
	for _, c := range [][2]string{
		{`{"labels":{"zone":"b"}}`, "true map[old:x zone:b]"},
		{`{"labels":{"zone":"b"},"remove":["none"]}`, "false map[old:x zone:b]"},
		{`{"labels":{"zone":"c"},"remove":["old"]}`, "true map[zone:c]"},
		{`{"labels":{"zone":""}}`, "InvalidRequest"},
		{`{"labels":{"a.b":"c"}}`, "InvalidRequest"},
		{`{"labels":{"a":"b"},"remove":["a"]}`, "InvalidRequest"},
		{`{"labels":{` + strings.Join(many, ",") + `}}`, "InvalidRequest"},
		{`{}`, "false map[zone:c]"},
	} {
		expectLines(t, []string{r.relabel(t, c[0])}, c[1])
	}
	if got, _ := log.Last(t.Context(), "h"); string(got.Value) != `{"labels":{"zone":"c"},"note":1.50}` {
		t.Errorf("stored: %s", got.Value)
	}
	for _, garbage := range []string{"null", "", `{"labels":[]}`} {
		log.Put("h", []byte(garbage))
		expectLines(t, []string{r.relabel(t, `{"labels":{"a":"b"}}`)}, "CorruptRecord")
	}
}

func TestRemove_NeedsADeclaredHiveWithOnlyDestroyedAgents(t *testing.T) {
	r := newFixture()
	for _, c := range [][2]string{
		{"elsewhere", "HiveNotDeclared"}, {"set a offline", "AgentsNotDestroyed"}, {"put [", "CorruptRecord"}, {`put {"a":{"state":"destroyed"}}`, ""},
	} {
		r.runCommand(t, c[0])
		if done, err := r.removeAs("", false); done.Changed != (c[1] == "") || err != nil && string(err.Code) != c[1] {
			t.Errorf("after %s: %+v, %v", c[0], done, err)
		}
	}
	if _, err := call(t, r.view, struct{}{}, "h"); err == nil || err.Code != wire.HiveNotDeclared {
		t.Errorf("view after the removal: %v", err)
	}
}

// A repeat finishes a removal that was interrupted after its delete marker, and deletes nothing
// that was written later.
func TestRemove_DeletesReportAndLabels(t *testing.T) {
	for _, id := range []string{"", "once"} {
		r := newFixture()
		r.runCommand(t, "set a up")
		r.relabel(t, `{"labels":{"zone":"b","rack":"r1"}}`)
		r.reportedLog.Put("h", []byte(`{}`))
		fault := func(f func(op, key string) error) { r.reportedLog.Fault(f); r.labelLog.(*store.Memory).Fault(f) }
		fault(func(op, _ string) error {
			if op == "write" {
				return wire.Errorf(wire.Unavailable, "no room")
			}
			return nil
		})
		if _, err := r.removeAs(id, true); err == nil || err.Details["outcome"] != wire.Recorded {
			t.Fatalf("interrupted: %v", err)
		}
		fault(nil)
		_, marker := r.stored(t, "h")
		again := func(labels string, reported bool) {
			t.Helper()
			if done, err := r.removeAs(id, true); err != nil || done.Revision != marker || done.Changed != (id != "") {
				t.Errorf("repeated: %+v, %v", done, err)
			}
			expectLines(t, []string{r.relabel(t, `{}`)}, "false "+labels)
			if report, _ := r.reportedLog.Last(t.Context(), "h"); report.Absent() == reported {
				t.Errorf("the report is %+v", report)
			}
		}
		r.relabel(t, `{"labels":{"rack":"r2"}}`)
		again("map[rack:r2]", false)
		r.relabel(t, `{"labels":{"zone":"b"}}`)
		again("map[rack:r2 zone:b]", false)
		if id != "" {
			r.runCommand(t, "set b up")
			r.reportedLog.Put("h", []byte(`{}`))
			again("map[rack:r2 zone:b]", true)
			expectLines(t, []string{r.runCommand(t, "set b up")}, "false {b:{up}}")
		}
	}
}

func TestRemove_NamesUnconfirmedDestroys(t *testing.T) {
	const confirm = `report "a":{"state":"destroyed"};`
	for _, c := range [][2]string{
		{`set a up; report "a":{"state":"up"}; set a destroyed`, "[a]"},
		{`set a destroyed`, "[a]"},
		{`set a destroyed; report "a":[]`, "[a]"},
		{`set a destroyed; report "a":{"state":"destroyed","error":"busy"}`, "[a]"},
		{`set a destroyed {"n":1};` + confirm, "null"},
		{`set a destroyed;` + confirm + `set b destroyed; set c destroyed`, "[b,c]"},
		{`set a destroyed;` + confirm + `create a up; set a destroyed`, "[a]"},
		{`set a destroyed;` + confirm + `put {}; create a up; set a destroyed`, "[a]"},
		{`set a destroyed; create a up;` + confirm + `set a destroyed`, "[a]"},
		{`set a destroyed;` + confirm + strings.Repeat("set b up; set b paused;", 130), "[a]"},
		{`set a up; report "a":{"state":"up"}; set a destroyed; create a up`, "[a]"},
		{`set a destroyed;` + confirm + `create a up`, "null"},
		{`set a destroyed; create a up; report "a":{"state":"up"}`, "null"},
	} {
		r := newFixture()
		r.script(t, c[0])
		for _, id := range []string{"once", "once", ""} { // the repeats find no report
			done, err := r.removeAs(id, true)
			if got := compactString(t, done.Unconfirmed); err != nil || got != c[1] || (done.Warning == "") != (got == "null") {
				t.Errorf("%.120s, id %q: %s, %q, %v, want %s", c[0], id, got, done.Warning, err, c[1])
			}
		}
	}
}
