// Package hook runs the hooks of hives and sleds, such as the command that starts an agent or
// applies a network config. Start with [Run]; [Check] runs a command as a health check.
//
// Commands must be idempotent. Callers retry a command until it succeeds, and run it again if they
// crash before recording its success.
//
// A command counts as running while its main process is alive. Background processes that outlive
// the main process are assumed to be intentional. They survive the calling daemon's exit and can
// keep writing output (see drainer.go). If the daemon dies while a command is running, it finds and
// stops that command after its restart (see [Orphans]), so that the old command cannot undo the
// work of a newer one.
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
	"slices"
	"strings"
	"syscall"
	"time"

	"muster/edge/internal/process"
)

// Command describes one execution of an operator's shell command.
type Command struct {
	Line  string    // the command line, passed to sh -c
	Env   []string  // NAME=value entries, added to the caller's environment
	Stdin []byte    // standard input; nil for none
	Hide  []string  // secrets to redact from the output and from errors
	Owner string    // identifies the calling daemon (see [Owner]); after a restart, pass it to [Orphans]
	Out   io.Writer // receives stdout and stderr; background processes may write after Run returns
	Dir   string    // working directory; "" for the caller's
	Alone bool      // do not inherit the caller's environment

	grace time.Duration // 0 for defaultGrace; only tests set it
}

// defaultGrace is how long a command may take to exit after SIGTERM. It is also how long the output
// of background processes is still copied to Command.Out after Run has returned.
const defaultGrace = 5 * time.Second

// Run executes the command and waits for its main process to exit. If ctx is done first, the
// command's process group receives SIGTERM, and SIGKILL after a grace period. The error includes
// the exit status and the last line that the command wrote to standard error.
func Run(ctx context.Context, c Command) error {
	grace := cmp.Or(c.grace, defaultGrace)
	cmd := exec.CommandContext(ctx, "sh", "-c", markScript, c.Line)
	if cmd.Dir = c.Dir; !c.Alone {
		// Programs such as podman would report their own state to systemd as that of Muster's unit.
		cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "NOTIFY_SOCKET=") })
	}
	self, _ := process.Self()
	// The variable markVar lets [Orphans] find the command. markScript, a shell wrapper, appends
	// its own pid and start time to the variable and then executes c.Line.
	cmd.Env = append(append(cmd.Env, c.Env...), fmt.Sprintf("%s=%s %d %d", markVar, c.Owner, self.PID, self.Started))
	if c.Stdin != nil {
		cmd.Stdin = bytes.NewReader(c.Stdin)
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	var terminatedAt time.Time // when SIGTERM was sent; zero if the command exited before ctx was done
	cmd.Cancel = func() error {
		terminatedAt = time.Now()
		return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM)
	}
	cmd.WaitDelay = grace
	out, err := newOutput(c)
	if err != nil {
		return err
	}
	cmd.Stdout, cmd.Stderr = out.stdout.writeEnd, out.stderr.writeEnd
	err = cmd.Start()
	out.startCopying()
	if err == nil {
		err = cmd.Wait()
	}
	// After a failure, Run waits until this deadline for more output, because the command's
	// children may still print the reason. Zero means no waiting.
	var outputDeadline time.Time
	switch {
	// The command succeeded, but a background process keeps its stdin open without reading it.
	case errors.Is(err, exec.ErrWaitDelay):
		err = nil
	case !terminatedAt.IsZero():
		outputDeadline = terminatedAt.Add(grace)
		process.WaitOrKillGroup(cmd.Process.Pid, outputDeadline)
	case err != nil:
		outputDeadline = time.Now().Add(grace)
	}
	if lastLine := out.finish(outputDeadline, grace); err != nil && lastLine != "" {
		return fmt.Errorf("%w: %s", err, lastLine)
	}
	return err
}
