package plan

import (
	"fmt"
	"strings"
	"testing"

	"muster/internal/testing/tier"
	"muster/wire"
)

// world models one agent name on one hive: the declaration, the data on the host and the hive's
// plan. Each agent that is created under the name gets a new number, which also labels its data.
type world struct {
	revision uint64
	state    wire.State // the declared state; "" for none
	replaces uint64
	number   int // number of the declared agent

	data int // number of the agent that owns the data on the host; 0 for no data

	p               *Plan
	seen            int         // number of the agent in the last declaration that the hive received
	running         *Action     // the command in progress, or nil
	commandRevision uint64      // the MUSTER_REVISION of that command
	report          wire.Report // the last stored report
	lost            bool        // the hive died after creating data that no report mentions
}

func (w *world) declare(s wire.State) {
	w.revision++
	w.state = s
}

// events maps a letter to each possible event. An event returns false if it cannot occur now.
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
	's': func(w *world) bool { // the hive receives the declaration
		if w.state == "" || w.p.revision == w.revision {
			return false
		}
		if err := w.p.SetDeclaration(w.revision, fmt.Appendf(nil, `{"agents":{"a":{"state":%q,"replaces":%d}}}`, w.state, w.replaces), start); err != nil {
			panic(err)
		}
		w.seen = w.number
		return true
	},
	'e': func(w *world) bool { // the command succeeds
		if w.running == nil {
			return false
		}
		if w.running.State == wire.Destroyed {
			w.data = 0
		}
		w.p.FinishChange(*w.running, "", start)
		w.running = nil
		return true
	},
	'f': func(w *world) bool { // the command fails
		if w.running == nil {
			return false
		}
		w.p.FinishChange(*w.running, "no", start)
		w.running = nil
		return true
	},
	'r': func(w *world) bool { // a report is stored
		w.report = w.p.report(start)
		w.p.ReportStored(w.report)
		return true
	},
	'x': func(w *world) bool { // the hive is killed and restarted
		w.p = newPlan()
		if w.running != nil {
			w.p.FinishChange(w.p.InheritChange("a", w.commandRevision, start), "", start)
		} else if _, reported := dataRevisions(w.report)["a"]; w.data != 0 && !reported {
			w.lost = true
		}
		w.running = nil
		w.p.LoadLastReport(w.report)
		return true
	},
}

// StartChanges starts the changes that are due, and describes any violated invariant.
func (w *world) startChanges() string {
	for _, a := range w.p.StartChanges(start.Add(maxRetryDelay)) {
		w.running, w.commandRevision = &a.Action, a.DataRevision
		switch {
		case a.State == wire.Destroyed && w.data == w.seen && w.p.agents["a"].desiredState != wire.Destroyed:
			return "the hive destroys the declared agent"
		case a.State != wire.Destroyed && w.data == 0:
			w.data = w.seen
		case a.State != wire.Destroyed && w.data != w.seen && !w.lost:
			return "the hive starts an agent on its predecessor's data"
		}
	}
	return ""
}

// inSync reports whether the stored report shows the agent as in sync.
func (w *world) inSync() bool {
	return w.report.WantedRevision == w.revision && w.report.Agents["a"].State == w.state
}

// For any sequence of events: an agent never gets its predecessor's data, the declared agent is
// never destroyed, and the hive converges.
func TestPlan_PredecessorIsDestroyedFirst(t *testing.T) {
	tier.Slow(t)
	const length = 8
	tried := 0
	var try func(string)
	try = func(sequence string) {
		w := &world{p: newPlan()}
		for i := range len(sequence) {
			if !events[sequence[i]](w) {
				return
			}
			if violation := w.startChanges(); violation != "" {
				t.Fatalf("%s: %s", sequence, violation)
			}
			if w.inSync() && w.state == wire.Up && w.data != w.number && !w.lost {
				t.Fatalf("%s: in sync with the data of agent %d, declared is %d", sequence, w.data, w.number)
			}
		}
		tried++
		if len(sequence) < length {
			for e := range events {
				if e == 'r' && strings.HasSuffix(sequence, "r") || e == 'x' && strings.HasSuffix(sequence, "x") {
					continue // repeating the event changes nothing
				}
				try(sequence + string(e))
			}
		}
		for range 4 {
			for _, e := range "ser" {
				events[byte(e)](w)
				if violation := w.startChanges(); violation != "" {
					t.Fatalf("%s, while converging: %s", sequence, violation)
				}
			}
		}
		if w.state != "" && (!w.inSync() || !w.lost && w.state == wire.Up && w.data != w.number) {
			t.Fatalf("%s: no convergence: declared %s, number %d; report %v, data %d", sequence, w.state, w.number, w.report, w.data)
		}
	}
	try("")
	t.Logf("%d sequences", tried)
}
