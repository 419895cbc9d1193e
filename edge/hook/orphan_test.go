package hook

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"muster/edge/internal/process"
	"muster/runtime/natstest"
)

// startMarked starts a process with the given mark, as the leader of a process group. It returns
// the ID of the process and a channel that is closed when it has exited.
func startMarked(t *testing.T, mark string) (process.ID, chan struct{}) {
	t.Helper()
	cmd := exec.Command("sleep", "600")
	cmd.Env = append(os.Environ(), markVar+"="+mark, "MUSTER_AGENT=a")
	return startInGroup(t, cmd)
}

func startInGroup(t *testing.T, cmd *exec.Cmd) (process.ID, chan struct{}) {
	t.Helper()
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	p, err := process.ReadStat(cmd.Process.Pid)
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = cmd.Wait()
	}()
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		<-ended
	})
	return p.ID, ended
}

// Orphans omits the commands of other owners, background processes, and processes that reuse a
// command's pid.
func TestOrphans_AreTheRunningCommandsOfADeadDaemon(t *testing.T) {
	t.Parallel()
	owner := Owner("hive", t.Name(), t.TempDir()) // other runs of this test share /proc
	self, _ := process.Self()
	dead := fmt.Sprint(self.PID, 1)
	alive := fmt.Sprint(self.PID, self.Started)
	marked := func(mark string) *exec.Cmd { // marks the command as Run does
		cmd := exec.Command("sh", "-c", markScript, "exec sleep 600")
		cmd.Env = append(os.Environ(), markVar+"="+mark, "MUSTER_AGENT=a")
		return cmd
	}
	orphan, ended := startInGroup(t, marked(owner+" "+dead))
	startInGroup(t, marked(owner+" "+alive))
	startInGroup(t, marked(owner+"x "+dead))
	startMarked(t, owner+" "+dead+" 1 1")                        // a background process: the mark names another leader
	startMarked(t, owner+" "+dead+" "+fmt.Sprint(orphan.PID, 1)) // the leader's start time differs
	startMarked(t, "")                                           // no mark
	startMarked(t, "an unrelated value of this variable")        // a malformed mark
	var found []Orphan
	natstest.Eventually(t, waitLimit, "only the orphan is found", func() bool {
		found = Orphans(owner)
		return len(found) == 1
	})
	if o := found[0]; o.leader.ID != orphan || o.Getenv("MUSTER_AGENT") != "a" || o.Getenv("MUSTER") != "" {
		t.Errorf("found %v, want %v", o.leader.ID, orphan)
	}
	reused := found[0]
	reused.leader.Started = 1
	reused.Stop()
	select {
	case <-ended:
		t.Error("a process that reuses the pid was stopped")
	default:
	}
	found[0].Stop()
	<-ended
	if left := Orphans(owner); len(left) != 0 {
		t.Errorf("orphans remain: %v", left)
	}
}

func TestRun_MarksACommandBeforeItStarts(t *testing.T) {
	t.Parallel()
	out := &syncBuffer{}
	if err := Run(t.Context(), Command{Line: `echo "$MUSTER_RUN $$ $0 $#"`, Owner: "hive/h1", Out: out}); err != nil {
		t.Fatal(err)
	}
	self, _ := process.Self()
	f := strings.Fields(out.String())
	if len(f) != 8 || f[0] != "hive/h1" || f[1] != fmt.Sprint(self.PID) || f[2] != fmt.Sprint(self.Started) || f[3] != f[5] || f[6] != "sh" || f[7] != "0" {
		t.Errorf("the command saw %q; want hive/h1, this process, its own pid and start time, its pid again, and sh 0", f)
	}
}
