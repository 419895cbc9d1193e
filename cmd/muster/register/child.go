package register

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"syscall"
	"time"

	"muster/cmd/muster/cli"
)

// Exit codes as shells have them.
const (
	notStartable = 127
	bySignal     = 128
)

// run runs a program to its end, and ends with its code. serve is called once it has started.
func run(ctx context.Context, args []string, serve func() (takeOut func() time.Duration)) error {
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2)
	if !signal.Ignored(syscall.SIGHUP) {
		signal.Notify(signals, syscall.SIGHUP)
	}
	defer signal.Stop(signals)
	if ctx.Err() != nil { // from here on signals count, not ctx: it also ends at a SIGHUP that asks the program to reload
		return cli.Exit(cli.Interrupted, nil)
	}
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	// In a session of its own a terminal's Ctrl-C reaches it only through us, and it can still read there.
	cmd.SysProcAttr = endsWithUs(&syscall.SysProcAttr{Setsid: true})
	runtime.LockOSThread() // "us" is the thread that starts it
	defer runtime.UnlockOSThread()
	if err := cmd.Start(); err != nil {
		return cli.Exit(notStartable, fmt.Errorf("start the command: %w", err))
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	takeOut := serve()
	defer takeOut()
	var drained <-chan time.Time
	for stopping := false; ; {
		select {
		case <-drained:
			_ = cmd.Process.Signal(syscall.SIGTERM) // it may have exited
		case s := <-signals:
			if s == syscall.SIGTERM || s == syscall.SIGINT || s == syscall.SIGQUIT {
				drain, first := takeOut(), !stopping
				stopping, drained = true, nil
				if first && s == syscall.SIGTERM { // clients may still have the address cached
					drained = time.After(drain)
					continue
				}
			}
			if s == syscall.SIGINT { // as a terminal does: a shell waits for its child to have it, too
				_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGINT)
			} else {
				_ = cmd.Process.Signal(s) // it may have ended
			}
		case err := <-ended:
			_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) // what a script has left would keep the port
			if cmd.ProcessState == nil {
				return fmt.Errorf("wait for the command: %w", err)
			}
			if status := cmd.ProcessState.Sys().(syscall.WaitStatus); status.Signaled() {
				return cli.Exit(bySignal+int(status.Signal()), nil)
			}
			return cli.Exit(cmd.ProcessState.ExitCode(), nil)
		}
	}
}
