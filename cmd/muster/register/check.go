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

	"muster/internal/httpcheck"
	"muster/runtime/backoff"
)

// slack is how much longer than its interval a check may take. One that hangs has so failed within two intervals and a second.
const slack = 400 * time.Millisecond

// watch tells after each check whether it holds, until ctx ends. It checks more often at first, when the program is about to serve.
func (c Command) watch(ctx context.Context, log *slog.Logger, tell func(holds bool)) {
	held, ever := true, false
	for n := 0; ; n++ {
		begun := time.Now()
		err := c.check(ctx)
		if ctx.Err() != nil {
			return
		}
		if err != nil && held {
			log.Warn("the check fails; it is no backend until it holds", "cause", err)
		}
		held, ever = err == nil, ever || err == nil
		tell(held)
		wait := c.CheckEvery
		if !ever {
			wait = backoff.After(n, leastEvery, wait)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait - time.Since(begun)):
		}
	}
}

func (c Command) check(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, c.CheckEvery+slack)
	defer cancel()
	switch {
	case c.CheckHTTP != "":
		err = get(ctx, c.CheckHTTP)
	case c.Check != "":
		err = shell(ctx, c.Check)
	}
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("no answer within %v", c.CheckEvery+slack)
	}
	return err
}

func get(ctx context.Context, url string) error {
	status, err := httpcheck.Status(ctx, url)
	if err != nil {
		return fmt.Errorf("get: %w", err)
	}
	if status/100 != 2 {
		return fmt.Errorf("status %d", status)
	}
	return nil
}

func shell(ctx context.Context, line string) error {
	var said tail
	cmd := exec.CommandContext(ctx, "sh", "-c", line)
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &said, &said, leastEvery
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	err := cmd.Run()
	if err == nil || errors.Is(err, exec.ErrWaitDelay) {
		return nil
	}
	if text := bytes.TrimSpace(said); len(text) > 0 {
		return fmt.Errorf("%w: %s", err, text[bytes.LastIndexByte(text, '\n')+1:])
	}
	return err
}

// tail keeps the end of what is written.
type tail []byte

func (t *tail) Write(b []byte) (int, error) {
	*t = append(*t, b...)
	*t = (*t)[max(len(*t)-200, 0):]
	return len(b), nil
}
