package acceptance

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// As process 1 in a container, muster reaps orphaned processes, and still stops normally.
func TestProcess1_ReapsOrphans(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := natstest.Start(t)
	serveProcess(t, s.URL(), "declare")
	nc := natstest.Connect(t, s.URL())
	ended := filepath.Join(t.TempDir(), "ended")
	hive := newProgram(t, "hive", "--nats", s.URL(), "--name", "h1", "--on-change", `sh -c '(sleep 0.1; echo x >>`+ended+`) &' && echo done`)
	hive.cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID}
	if os.Getuid() != 0 {
		hive.cmd.SysProcAttr.Cloneflags |= syscall.CLONE_NEWUSER
	}
	if err := hive.startProcess(); errors.Is(err, syscall.EPERM) {
		t.Skip("this machine does not allow a PID namespace:", err)
	} else if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(hive.killAndCheckLog)
	const changes = 16
	for i := range changes {
		mustRequest(t, nc, fmt.Sprintf("muster.declare.create.h1.a%d", i), stateBody("up")).mustSucceed(t)
	}
	natstest.Eventually(t, startLimit, "the hooks' background processes have exited", func() bool {
		b, err := os.ReadFile(ended)
		return err == nil && len(b) == len("x\n")*changes
	})
	natstest.Eventually(t, startLimit, "all zombies are reaped", func() bool { return countZombies(t, hive.cmd.Process.Pid) == 0 })
	hive.signal(syscall.SIGTERM)
	if code := hive.waitExit(startLimit); code != 0 {
		t.Errorf("exit code %d", code)
	}
}

// countZombies counts the descendants of a process that have exited and have not been reaped.
func countZombies(t *testing.T, parent int) (n int) {
	t.Helper()
	files, err := filepath.Glob("/proc/[0-9]*/stat")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		stat, err := os.ReadFile(file)
		if err != nil {
			continue // the process has exited
		}
		own, _, _ := strings.Cut(string(stat), " ")
		f := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
		pid, err := strconv.Atoi(own)
		if err != nil || f[1] != strconv.Itoa(parent) {
			continue
		}
		if f[0] == "Z" {
			n++
		}
		n += countZombies(t, pid)
	}
	return n
}
