//go:build faults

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

// ranHive is a `muster hive` whose agents are files: what is in one is what runs.
type ranHive struct {
	name string
	dir  string
}

// carryOut takes its time, and then has the agent's file say its state. A destroyed agent leaves no file.
const carryOut = `sleep 0.$(($$ %% 5)); f=%[1]s/$MUSTER_AGENT
if [ $MUSTER_STATE = destroyed ]; then rm -f $f; else echo $MUSTER_STATE > $f.$$ && mv $f.$$ $f; fi
echo $(date +%%s%%N) $MUSTER_AGENT $MUSTER_STATE >> %[1]s/log`

func startRanHive(d *disorder, name string) *ranHive {
	h := &ranHive{name: name, dir: d.t.TempDir()}
	d.t.Cleanup(func() { // a command may outlive its hive, and still write
		natstest.Eventually(d.t, wholeLimit, "the files of "+name+" are removed", func() bool { return os.RemoveAll(h.dir) == nil })
	})
	d.join("hive "+name, func(a *actor) *program {
		return launch(d.t, "hive", "--nats", a.line.URL(), "--name", name, "--on-change", fmt.Sprintf(carryOut, h.dir))
	})
	return h
}

// status is declare.status's answer, as far as it is looked at here.
type hiveStatus struct {
	Revision uint64
	Stale    bool
	InSync   bool `json:"in_sync"`
	Agents   map[string]struct {
		Wanted wire.State
		Error  string
	}
}

// judge waits until the hive is said to be in sync, and looks whether it is.
func (h *ranHive) judge(d *disorder) {
	d.t.Helper()
	stored := d.revisions(wire.BucketWanted, h.name)
	if len(stored) == 0 {
		return
	}
	last := stored[len(stored)-1]
	var s hiveStatus
	var raw []byte
	natstest.Eventually(d.t, wholeLimit, "hive "+h.name+" is in sync", func() bool {
		a, err := try(d.nc, patience, "muster.declare.status."+h.name, "")
		if err != nil || a.failure != nil {
			return false
		}
		s, raw = hiveStatus{}, a.raw
		if err := json.Unmarshal(a.raw, &s); err != nil {
			d.wrong("status of %s: %v: %s", h.name, err, a.raw)
		}
		return s.InSync || d.failed()
	})
	for name, want := range last.agents {
		is, err := os.ReadFile(filepath.Join(h.dir, name))
		if runs := wire.State(strings.TrimSpace(string(is))); want == wire.Destroyed && err == nil || want != wire.Destroyed && runs != want {
			d.wrong("hive %s: agent %s is to be %s, is %q, and the status says %s", h.name, name, want, runs, shown(raw))
		}
	}
	h.judgeDestroyed(d, stored)
}

// judgeDestroyed looks whether every agent that was destroyed and made anew went through it.
func (h *ranHive) judgeDestroyed(d *disorder, stored []revised) {
	type done struct {
		at    time.Time
		state wire.State
	}
	did := map[string][]done{}
	for _, line := range lines(d.t, filepath.Join(h.dir, "log")) {
		words := strings.Fields(line)
		if ns, err := strconv.ParseInt(words[0], 10, 64); err == nil && len(words) == 3 {
			did[words[1]] = append(did[words[1]], done{time.Unix(0, ns), wire.State(words[2])})
		}
	}
	for name, all := range did {
		var gone *revised // when the agent that is there now was not
		for i, r := range stored {
			if r.agents[name] == wire.Destroyed {
				gone = &stored[i]
			}
		}
		if gone == nil || stored[len(stored)-1].agents[name] == wire.Destroyed {
			continue
		}
		// It had the agent before, and has not destroyed it since the last one was declared.
		before, since := wire.State(""), false
		for _, x := range all {
			if x.at.Before(gone.time) {
				before = x.state
			} else if x.state == wire.Destroyed {
				since = true
			}
		}
		if before != "" && before != wire.Destroyed && !since {
			d.wrong("hive %s: agent %s was destroyed at revision %d and made anew, and goes on with what it had as %s", h.name, name, gone.revision, before)
		}
	}
}
