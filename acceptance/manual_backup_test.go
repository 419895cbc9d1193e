package acceptance

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// TestOperations_BackupAndRestore runs the manual's commands verbatim: a backup, a restore of one
// bucket while everything runs, and a full restore on a new server.
func TestOperations_BackupAndRestore(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	all := readDocCommands(t, "../docs/backup.md")
	if len(all) != 8 { // TestReadyz_NamesTheRepairCommand runs the last four
		t.Fatalf("%d commands in the manual", len(all))
	}
	dir := t.TempDir()
	tool := natsTool(t)
	run := func(url string, s docCommand) {
		t.Helper()
		cmd := exec.Command("sh", "-c", `nats() { "$NATS_TOOL" "$@"; }; `+s.command)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "NATS_URL="+url, "HOME="+dir, "NATS_TOOL="+tool)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("$ %s\n%v\n%s", s.command, err, out)
		}
	}
	first := natstest.StartOne(t)
	serving := serveProcess(t, first.URL(), "declare")
	c := &changeWriter{triggerClient: newTriggerClient(t, first.URL()), allowDuplicates: true}
	c.write(30, 1)
	c.checkOneEventEach()
	run(first.URL(), all[0])
	c.write(270, 1)
	c.checkOneEventEach()
	run(first.URL(), all[1])
	run(first.URL(), all[2])
	c.write(300, 1)
	c.checkOneEventEach()
	declared := string(wantedBucket(t, c.nc).lastMessage("h0").Data)
	for agent, there := range map[string]bool{`"a30"`: true, `"a31"`: false, `"a300"`: false, `"a301"`: true, `"a600"`: true} {
		if strings.Contains(declared, agent) != there {
			t.Errorf("agent %s is declared: %t, want %t", agent, !there, there)
		}
	}
	serving.signal(syscall.SIGTERM)
	serving.waitExit(startLimit)

	second := natstest.StartOne(t)
	run(second.URL(), all[3])
	serveProcess(t, second.URL(), "declare")
	c = &changeWriter{triggerClient: newTriggerClient(t, second.URL()), allowDuplicates: true, sent: 30}
	c.write(20, 1)
	c.checkOneEventEach()
	if now := string(wantedBucket(t, c.nc).lastMessage("h0").Data); !strings.Contains(now, `"a30"`) || !strings.Contains(now, `"a50"`) {
		t.Errorf("a new server with the backup holds %s", now)
	}
}
