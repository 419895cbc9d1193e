package hook

import (
	"fmt"
	"hash/fnv"
	"syscall"
	"time"

	"muster/edge/internal/process"
)

// Each command has a mark in its environment, so that it is found without a file, which a host may have no room for: whose it is,
// which process ran it, and which one is its first. What it starts inherits the mark, and is told from it by that.
const markName = "MUSTER_RUN"

// markedScript is the script that adds the first process to the mark, by its id and start time, and becomes the operator's command, its first
// argument. So the mark is whole before that begins. Where /proc is missing there is none, and nobody looks for one.
const markedScript = `{ read -r s </proc/self/stat; } 2>/dev/null && set -- ${s%% *} ${s##*) } && ` +
	markName + `="$` + markName + ` $1 ${21}" || unset ` + markName + `; unset s; exec sh -c "$0"`

// Owner names whose commands they are: what it is, its name, and what tells it from one of the same name that works for somebody else on
// this host.
func Owner(kind, name, place string) string {
	h := fnv.New64a()
	h.Write([]byte(place))
	return fmt.Sprintf("%s/%s/%x", kind, name, h.Sum64())
}

// Orphan is.
type Orphan struct{ leader process.Marked }

// Orphans finds.
func Orphans(owner string) (found []Orphan) {
	if _, usable := process.Self(); !usable {
		return nil
	}
	marked, _ := process.FindMarked(markName, owner)
	for _, p := range marked {
		var parent process.ID
		_, _ = fmt.Sscan(p.Mark.Detail[0]+" "+p.Mark.Detail[1], &parent.PID, &parent.Started)
		isLeader := p.Mark.Leader == p.ID || p.Mark.Leader == process.ID{}
		if isLeader && isRunning(p.ID) && !isRunning(parent) {
			found = append(found, Orphan{p})
		}
	}
	return found
}

func isRunning(id process.ID) bool {
	s, err := process.ReadStat(id.PID)
	return err == nil && s.ID == id && !s.Zombie && !s.Hidden
}

// Getenv returns.
func (o Orphan) Getenv(name string) string { return o.leader.Env.Get(name) }

// End ends.
func (o Orphan) End() {
	if isRunning(o.leader.ID) && syscall.Kill(-o.leader.PID, syscall.SIGTERM) == nil {
		process.WaitOrKillGroup(o.leader.PID, time.Now().Add(defaultGrace))
	}
}
