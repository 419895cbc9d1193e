// Package hook runs an operator's command where something changed: an agent of a hive, a sled's start, its network.
//
// A command must bear being run again for what it has done already: whoever runs it does so until it succeeds, and a crash
// between its end and the note of it runs it once more. It is under way while its first process lives. What runs on without that one was
// left on purpose, and nothing that becomes of us ends it: not even its output breaks (keeper.go). A command that was under way when
// the process that ran it died is found again and ended (orphan.go), so that it has not the last word.
package hook

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"

	"muster/edge/internal/process"
)

// Command is one run of an operator's command.
type Command struct {
	Line  string    // for sh -c
	Env   []string  // NAME=value, beside this process's own
	Stdin []byte    // what it reads; nil for nothing
	Hide  []string  // secrets it is given: they are shown nowhere, should it print them
	Owner string    // whose command it is, from [Owner]; who begins anew as that finds it
	Out   io.Writer // takes what it prints, on either stream; for a while also what it left running does, after Run
	Dir   string    // where it runs; "" for where this process does
	Alone bool      // Env is all of its environment

	grace time.Duration // 0 for defaultGrace; only tests set it
}

// defaultGrace is how long a command may take to exit after SIGTERM, and how long the output of its
// background processes is still logged.
const defaultGrace = 5 * time.Second

// Run runs the command until it ends, or ctx does: then it and what it started get SIGTERM, and after a grace SIGKILL. The error's text says how it
// failed and the last line it printed on standard error.
func Run(ctx context.Context, c Command) error {
	grace := cmp.Or(c.grace, defaultGrace)
	cmd := exec.CommandContext(ctx, "sh", "-c", markedScript, c.Line)
	if cmd.Dir = c.Dir; !c.Alone {
		cmd.Env = os.Environ()
	}
	self, _ := process.Self()
	cmd.Env = append(append(cmd.Env, c.Env...), fmt.Sprintf("%s=%s %d %d", markName, c.Owner, self.PID, self.Started))
	if c.Stdin != nil {
		cmd.Stdin = bytes.NewReader(c.Stdin)
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	var told time.Time // to end; one that ended before that leaves behind what it likes
	cmd.Cancel = func() error {
		told = time.Now()
		return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM)
	}
	cmd.WaitDelay = grace
	out, err := newOutput(c)
	if err != nil {
		return err
	}
	cmd.Stdout, cmd.Stderr = out.stdout.in, out.stderr.in
	err = cmd.Start()
	out.begin()
	if err == nil {
		err = cmd.Wait()
	}
	var limit time.Time // until when somebody else may say why it failed
	switch {
	case errors.Is(err, exec.ErrWaitDelay): // it succeeded, and left something running that reads no input
		err = nil
	case !told.IsZero():
		limit = told.Add(grace)
		process.WaitOrKillGroup(cmd.Process.Pid, limit)
	case err != nil:
		limit = time.Now().Add(grace)
	}
	if last := out.end(limit, grace); err != nil && last != "" {
		return fmt.Errorf("%w: %s", err, last)
	}
	return err
}
