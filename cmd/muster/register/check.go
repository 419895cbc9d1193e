package register

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os/exec"
	"syscall"
	"time"

	"muster/internal/ctxtime"
	"muster/internal/httpcheck"
	"muster/runtime/backoff"
)

// timeoutSlack is added to the check interval to get the timeout of a health check. A hang of the
// backend is then detected within two intervals plus one second: up to one interval until the next
// check, plus its timeout.
const timeoutSlack = 400 * time.Millisecond

// checkLoop runs the health check until ctx is done and passes each result to report. Until the
// first check passes, it checks more often, because the backend is probably still starting.
func (c Command) checkLoop(ctx context.Context, log *slog.Logger, report func(healthy bool)) {
	wasHealthy, everPassed := true, false
	for n := 0; ; n++ {
		started := time.Now()
		err := c.check(ctx)
		if ctx.Err() != nil {
			return
		}
		if err != nil && wasHealthy {
			log.Warn("health check failed; the backend is not registered until a check passes", "cause", err)
		}
		wasHealthy, everPassed = err == nil, everPassed || err == nil
		report(wasHealthy)
		wait := c.CheckEvery
		if !everPassed {
			wait = backoff.After(n, minCheckInterval, wait) // doubles from minCheckInterval up to wait
		}
		if !ctxtime.Sleep(ctx, wait-time.Since(started)) {
			return
		}
	}
}

// check runs the configured health check once. It passes if no check is configured.
func (c Command) check(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, c.CheckEvery+timeoutSlack)
	defer cancel()
	switch {
	case c.CheckHTTP != "":
		err = checkHTTP(ctx, c.CheckHTTP)
	case c.Check != "":
		err = checkShell(ctx, c.Check)
	}
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("timed out after %v", c.CheckEvery+timeoutSlack)
	}
	return err
}

// checkHTTP passes if a GET of url returns a 2xx status.
func checkHTTP(ctx context.Context, url string) error {
	status, err := httpcheck.Status(ctx, url)
	if err != nil {
		return fmt.Errorf("HTTP request failed: %w", err)
	}
	if status/100 != 2 {
		return fmt.Errorf("HTTP status %d", status)
	}
	return nil
}

// checkShell passes if the shell command exits with 0. Otherwise the error includes the command's
// last line of output.
func checkShell(ctx context.Context, line string) error {
	var output tailBuffer
	cmd := exec.CommandContext(ctx, "sh", "-c", line)
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &output, &output, minCheckInterval
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	err := cmd.Run()
	if err == nil || errors.Is(err, exec.ErrWaitDelay) { // a background process may keep the output open
		return nil
	}
	if text := bytes.TrimSpace(output); len(text) > 0 {
		return fmt.Errorf("%w: %s", err, text[bytes.LastIndexByte(text, '\n')+1:])
	}
	return err
}

// tailBuffer is an io.Writer that keeps only the last 200 bytes.
type tailBuffer []byte

func (t *tailBuffer) Write(b []byte) (int, error) {
	*t = append(*t, b...)
	*t = (*t)[max(len(*t)-200, 0):]
	return len(b), nil
}
