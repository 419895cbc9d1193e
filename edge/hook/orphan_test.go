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

// TestOrphans_AreThoseUnderWayOfADeadProcess, and of the same owner. A process that was left on purpose, or that got the number of one that
// has ended, is somebody else.
func TestOrphans_AreThoseUnderWayOfADeadProcess(t *testing.T) {
	t.Parallel()
	owner := Owner("hive", t.Name(), t.TempDir()) // other runs of this test share /proc
	self, _ := process.Self()
	dead := fmt.Sprint(self.PID, 1)
	alive := fmt.Sprint(self.PID, self.Started)
	marked := func(mark string) *exec.Cmd { // as commands are
		cmd := exec.Command("sh", "-c", markScript, "exec sleep 600")
		cmd.Env = append(os.Environ(), markVar+"="+mark, "MUSTER_AGENT=a")
		return cmd
	}
	under, ended := startInGroup(t, marked(owner+" "+dead))
	startInGroup(t, marked(owner+" "+alive))
	startInGroup(t, marked(owner+"x "+dead))
	startMarked(t, owner+" "+dead+" 1 1")                       // somebody else was first: it was left running
	startMarked(t, owner+" "+dead+" "+fmt.Sprint(under.PID, 1)) // or had the same number
	startMarked(t, "")                                          // it has nothing to do with us
	startMarked(t, "what somebody else may mean by that")       // nor has this
	var found []Orphan
	natstest.Eventually(t, waitLimit, "the command is found, alone", func() bool {
		found = Orphans(owner)
		return len(found) == 1
	})
	if o := found[0]; o.leader.ID != under || o.Getenv("MUSTER_AGENT") != "a" || o.Getenv("MUSTER") != "" {
		t.Errorf("found %v, want %v", o.leader.ID, under)
	}
	stranger := found[0]
	stranger.leader.Started = 1
	stranger.Stop()
	select {
	case <-ended:
		t.Error("a stranger with its number was ended")
	default:
	}
	found[0].Stop()
	<-ended
	if left := Orphans(owner); len(left) != 0 {
		t.Errorf("left are %v", left)
	}
}

// TestRun_MarksItsCommandBeforeItBegins, whatever that does first.
func TestRun_MarksItsCommandBeforeItBegins(t *testing.T) {
	t.Parallel()
	out := &syncBuffer{}
	if err := Run(t.Context(), Command{Line: `echo "$MUSTER_RUN $$ $0 $#"`, Owner: "hive/h1", Out: out}); err != nil {
		t.Fatal(err)
	}
	self, _ := process.Self()
	f := strings.Fields(out.String())
	if len(f) != 8 || f[0] != "hive/h1" || f[1] != fmt.Sprint(self.PID) || f[2] != fmt.Sprint(self.Started) || f[3] != f[5] || f[6] != "sh" || f[7] != "0" {
		t.Errorf("it saw %q; want hive/h1, this process, its own number and start time, its number again, and sh 0", f)
	}
}
