package hook

import (
	"fmt"
	"hash/fnv"
	"syscall"
	"time"

	"muster/edge/internal/process"
)

// markVar is the environment variable that lets a restarted Muster daemon find the shell commands
// that its previous process started. Recording them in a file would fail when the disk is full. The
// value is a [process.Mark]: the owner (see [Owner]), the pid and start time of the daemon that ran
// the command (Detail), and the pid and start time of the command's main process (Leader). The
// command's children inherit the variable, but are not mistaken for the command, because their own
// pid and start time differ from Leader.
const markVar = "MUSTER_RUN"

// markScript appends the shell's own pid and start time to the mark, then executes the operator's
// command, which is passed as $0. The mark is therefore complete before the command starts. If
// /proc is missing, the script removes the mark, because [Orphans] needs /proc to find it.
const markScript = `{ read -r s </proc/self/stat; } 2>/dev/null && set -- ${s%% *} ${s##*) } && ` +
	markVar + `="$` + markVar + ` $1 ${21}" || unset ` + markVar + `; unset s; exec sh -c "$0"`

// Owner returns a string that identifies a Muster daemon across restarts. kind is the type of
// daemon, such as "hive", and name is its name. scope distinguishes daemons of the same kind and
// name on one host; it may be any string, such as a data directory.
func Owner(kind, name, scope string) string {
	h := fnv.New64a()
	h.Write([]byte(scope))
	return fmt.Sprintf("%s/%s/%x", kind, name, h.Sum64())
}

// Orphan is a command that is still running although the daemon that started it has died.
type Orphan struct{ leader process.Marked }

// Orphans returns the running commands of an owner (see [Owner]) whose daemon has died. It omits
// background processes that finished commands left behind, and returns nil without a usable /proc.
func Orphans(owner string) (found []Orphan) {
	if _, usable := process.Self(); !usable {
		return nil
	}
	marked, _ := process.FindMarked(markVar, owner)
	for _, p := range marked {
		var parent process.ID
		_, _ = fmt.Sscan(p.Mark.Detail[0]+" "+p.Mark.Detail[1], &parent.PID, &parent.Started)
		// The mark has no leader while markScript is still running.
		isLeader := p.Mark.Leader == p.ID || p.Mark.Leader == process.ID{}
		if isLeader && isRunning(p.ID) && !isRunning(parent) {
			found = append(found, Orphan{p})
		}
	}
	return found
}

// isRunning reports whether the process is visible in /proc (not Hidden by the hidepid mount
// option) and its main thread has not exited. id holds a pid and a start time, so a reused pid does
// not match.
func isRunning(id process.ID) bool {
	s, err := process.ReadStat(id.PID)
	return err == nil && s.ID == id && !s.Zombie && !s.Hidden
}

// Getenv returns a variable from the command's environment, or "" if it is not set.
func (o Orphan) Getenv(name string) string { return o.leader.Env.Get(name) }

// Stop stops the command. It sends SIGTERM to the command's process group and waits for the group to
// exit, sending SIGKILL if that takes longer than defaultGrace.
func (o Orphan) Stop() {
	if isRunning(o.leader.ID) && syscall.Kill(-o.leader.PID, syscall.SIGTERM) == nil {
		process.WaitOrKillGroup(o.leader.PID, time.Now().Add(defaultGrace))
	}
}
