package hive

import (
	"fmt"
	"strings"
	"testing"

	"muster/wire"
)

// world is one agent's name on one hive: what is declared, what is there, and what the hive knows of it. Each agent that is created over a
// destroyed one has a number of its own, and so has the data that it leaves.
type world struct {
	revision uint64
	state    wire.State // declared, "" for nothing
	replaces uint64
	number   int // of the agent that is declared

	data int // whose it is, 0 for none

	p      *plan
	seen   int // number of the agent in the declaration that the hive follows
	under  *action
	had    uint64      // as that command was told
	report wire.Report // the last that was stored
	lost   bool        // the hive died before any report told of what it had begun
}

func (w *world) declare(s wire.State) {
	w.revision++
	w.state = s
}

// events are all that can happen, by a letter each; one that is not possible now returns false.
var events = map[byte]func(*world) bool{
	'u': func(w *world) bool { // set up, or create over nothing
		if w.state == wire.Up || w.state == wire.Destroyed {
			return false
		}
		w.number++
		w.declare(wire.Up)
		return true
	},
	'd': func(w *world) bool {
		if w.state != wire.Up {
			return false
		}
		w.declare(wire.Destroyed)
		return true
	},
	'c': func(w *world) bool { // create over a destroyed one
		if w.state != wire.Destroyed {
			return false
		}
		w.number, w.replaces = w.number+1, w.revision
		w.declare(wire.Up)
		return true
	},
	's': func(w *world) bool { // the hive sees the declaration
		if w.state == "" || w.p.revision == w.revision {
			return false
		}
		if err := w.p.declare(w.revision, fmt.Appendf(nil, `{"agents":{"a":{"state":%q,"replaces":%d}}}`, w.state, w.replaces)); err != nil {
			panic(err)
		}
		w.seen = w.number
		return true
	},
	'e': func(w *world) bool { // its command ends
		if w.under == nil {
			return false
		}
		if w.under.state == wire.Destroyed {
			w.data = 0
		}
		w.p.done(*w.under, "", start)
		w.under = nil
		return true
	},
	'f': func(w *world) bool { // its command fails
		if w.under == nil {
			return false
		}
		w.p.done(*w.under, "no", start)
		w.under = nil
		return true
	},
	'r': func(w *world) bool { // its report is stored
		w.report = w.p.report(start)
		w.p.told(w.report)
		return true
	},
	'x': func(w *world) bool { // it is killed and started again
		w.p = newPlan()
		if w.under != nil {
			w.p.done(w.p.inherit("a", w.had, start), "", start)
		} else if _, told := remains(w.report)["a"]; w.data != 0 && !told {
			w.lost = true
		}
		w.under = nil
		w.p.recall(w.report)
		return true
	},
}

// begin begins what the hive is to do now, and tells what is wrong with that.
func (w *world) begin() string {
	for _, a := range w.p.start(start.Add(retryMax)) {
		w.under, w.had = &a, w.p.agents["a"].had
		switch {
		case a.state == wire.Destroyed && w.data == w.seen && w.p.agents["a"].wanted != wire.Destroyed:
			return "it destroys the very agent that is declared"
		case a.state != wire.Destroyed && w.data == 0:
			w.data = w.seen
		case a.state != wire.Destroyed && w.data != w.seen && !w.lost:
			return "it begins an agent on a former one's data"
		}
	}
	return ""
}

// inSync tells whether the status says so.
func (w *world) inSync() bool {
	return w.report.WantedRevision == w.revision && w.report.Agents["a"].State == w.state
}

// Whatever happens, in whatever order: an agent never gets the data of a former one of its name, no agent is destroyed that is declared, and in
// the end what is declared is there.
func TestPlan_FormerAgentIsDestroyedFirst(t *testing.T) {
	const length = 8
	tried := 0
	var try func(string)
	try = func(story string) {
		w := &world{p: newPlan()}
		for i := range len(story) {
			if !events[story[i]](w) {
				return
			}
			if wrong := w.begin(); wrong != "" {
				t.Fatalf("%s: %s", story, wrong)
			}
			if w.inSync() && w.state == wire.Up && w.data != w.number && !w.lost {
				t.Fatalf("%s: in sync with the data of agent %d, declared is %d", story, w.data, w.number)
			}
		}
		tried++
		if len(story) < length {
			for e := range events {
				if e == 'r' && strings.HasSuffix(story, "r") || e == 'x' && strings.HasSuffix(story, "x") {
					continue // the same again
				}
				try(story + string(e))
			}
		}
		for range 4 {
			for _, e := range "ser" {
				events[byte(e)](w)
				if wrong := w.begin(); wrong != "" {
					t.Fatalf("%s, and then its end: %s", story, wrong)
				}
			}
		}
		if w.state != "" && (!w.inSync() || !w.lost && w.state == wire.Up && w.data != w.number) {
			t.Fatalf("%s: in the end %s is declared, number %d; reported is %v, data %d", story, w.state, w.number, w.report, w.data)
		}
	}
	try("")
	t.Logf("%d stories", tried)
}
