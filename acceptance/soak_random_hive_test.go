package acceptance

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"muster/runtime/natstest"
	"muster/wire"
)

// scriptedHive is a `muster hive` process in TestRandomFaults. It applies its agents' desired states
// with onChangeScript, so each agent's actual state is the content of a file.
type scriptedHive struct {
	name string
	dir  string // has one file per agent, and the file "log"
}

// onChangeScript is the hive's --on-change command, as a format string that takes the directory. It
// sleeps for up to 0.4 s, writes the state to the agent's file (or removes the file of a destroyed
// agent), and appends the time, agent and state to the log.
const onChangeScript = `sleep 0.$(($$ %% 5)); f=%[1]s/$MUSTER_AGENT
if [ $MUSTER_STATE = destroyed ]; then rm -f $f; else echo $MUSTER_STATE > $f.$$ && mv $f.$$ $f; fi
echo $(date +%%s%%N) $MUSTER_AGENT $MUSTER_STATE >> %[1]s/log`

func startScriptedHive(d *randomFaultTest, name string) *scriptedHive {
	h := &scriptedHive{name: name, dir: d.t.TempDir()}
	d.t.Cleanup(func() { // a script may outlive its hive and still be writing
		natstest.Eventually(d.t, recoveryLimit, "the files of "+name+" are removed", func() bool { return os.RemoveAll(h.dir) == nil })
	})
	d.addActor("hive "+name, func(a *actor) *program {
		return launch(d.t, "hive", "--nats", a.proxy.URL(), "--name", name, "--on-change", fmt.Sprintf(onChangeScript, h.dir))
	})
	return h
}

// hiveStatus is the part of the declare.status reply that the tests read.
type hiveStatus struct {
	Revision uint64
	Stale    bool
	InSync   bool `json:"in_sync"`
	Agents   map[string]struct {
		Wanted wire.State
		Error  string
	}
}

// verify waits until Muster reports the hive in sync, and checks that the agents' files match the
// latest declaration.
func (h *scriptedHive) verify(d *randomFaultTest) {
	d.t.Helper()
	stored := d.revisions(wire.BucketWanted, h.name)
	if len(stored) == 0 {
		return
	}
	last := stored[len(stored)-1]
	var s hiveStatus
	var raw []byte
	natstest.Eventually(d.t, recoveryLimit, "hive "+h.name+" is in sync", func() bool {
		a, err := tryRequest(d.nc, callerTimeout, "muster.declare.status."+h.name, "")
		if err != nil || a.failure != nil {
			return false
		}
		s, raw = hiveStatus{}, a.raw
		if err := json.Unmarshal(a.raw, &s); err != nil {
			d.reportViolation("status of %s: %v: %s", h.name, err, a.raw)
		}
		return s.InSync || d.failed()
	})
	for name, want := range last.agents {
		content, err := os.ReadFile(filepath.Join(h.dir, name))
		if actual := wire.State(strings.TrimSpace(string(content))); want == wire.Destroyed && err == nil || want != wire.Destroyed && actual != want {
			d.reportViolation("hive %s: agent %s should be %s but is %q; status: %s", h.name, name, want, actual, oneLine(raw))
		}
	}
	h.verifyDestroyed(d, stored)
}

// verifyDestroyed checks that the hive did not skip a destruction: if an existing agent was
// declared destroyed and then recreated, the script must have run with the state "destroyed".
func (h *scriptedHive) verifyDestroyed(d *randomFaultTest, stored []storedRevision) {
	type scriptRun struct {
		at    time.Time
		state wire.State
	}
	runsByAgent := map[string][]scriptRun{}
	for _, line := range readLines(d.t, filepath.Join(h.dir, "log")) {
		words := strings.Fields(line)
		if ns, err := strconv.ParseInt(words[0], 10, 64); err == nil && len(words) == 3 {
			runsByAgent[words[1]] = append(runsByAgent[words[1]], scriptRun{time.Unix(0, ns), wire.State(words[2])})
		}
	}
	for name, all := range runsByAgent {
		var lastDestroyed *storedRevision // the last revision that declares the agent destroyed
		for i, r := range stored {
			if r.agents[name] == wire.Destroyed {
				lastDestroyed = &stored[i]
			}
		}
		if lastDestroyed == nil || stored[len(stored)-1].agents[name] == wire.Destroyed {
			continue
		}
		// Find the agent's actual state before that revision, and whether the script has destroyed
		// it since.
		stateBefore, destroyedSince := wire.State(""), false
		for _, x := range all {
			if x.at.Before(lastDestroyed.time) {
				stateBefore = x.state
			} else if x.state == wire.Destroyed {
				destroyedSince = true
			}
		}
		if stateBefore != "" && stateBefore != wire.Destroyed && !destroyedSince {
			d.reportViolation("hive %s: agent %s was declared destroyed at revision %d and recreated, but the hive never destroyed the old agent, which was %s", h.name, name, lastDestroyed.revision, stateBefore)
		}
	}
}
