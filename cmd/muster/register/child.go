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

// Exit codes, following the conventions of shells.
const (
	exitCannotStart = 127
	exitSignalBase  = 128 // plus the number of the signal that killed the program
)

// runChild runs a program, forwards signals to it, and returns its exit code as a [cli.Exit] error.
//
// register is called once the program has started, to add the program to service discovery. Its
// result, deregister, is called on every SIGTERM, SIGINT or SIGQUIT, and again when the program
// exits. If the first of these signals is SIGTERM, it is forwarded only after the delay that
// deregister returns, so that clients can move to other backends. A second one ends the delay.
func runChild(ctx context.Context, args []string, register func() (deregister func() time.Duration)) error {
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2)
	if !signal.Ignored(syscall.SIGHUP) {
		signal.Notify(signals, syscall.SIGHUP)
	}
	defer signal.Stop(signals)
	// ctx is checked only here, before the start. SIGHUP also cancels ctx, but must only be
	// forwarded to the program (to make it reload) and not stop it.
	if ctx.Err() != nil {
		return cli.Exit(cli.Interrupted, nil)
	}
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	// In its own session, the program receives a terminal's Ctrl-C only through this process, but
	// can still read from the terminal.
	cmd.SysProcAttr = withParentDeathSignal(&syscall.SysProcAttr{Setsid: true})
	runtime.LockOSThread() // Linux sends the program its parent-death signal when the starting thread exits
	defer runtime.UnlockOSThread()
	if err := cmd.Start(); err != nil {
		return cli.Exit(exitCannotStart, fmt.Errorf("start the command: %w", err))
	}
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	deregister := register()
	defer deregister()
	var drained <-chan time.Time // fires when the delayed SIGTERM is due; nil if none is pending
	for stopping := false; ; {
		select {
		case <-drained:
			_ = cmd.Process.Signal(syscall.SIGTERM) // fails only if the program has exited
		case s := <-signals:
			if s == syscall.SIGTERM || s == syscall.SIGINT || s == syscall.SIGQUIT {
				drain, isFirst := deregister(), !stopping
				stopping, drained = true, nil
				if isFirst && s == syscall.SIGTERM { // clients may still have the address cached
					drained = time.After(drain)
					continue
				}
			}
			if s == syscall.SIGINT { // signal the whole group, as a terminal does; shells rely on that
				_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGINT)
			} else {
				_ = cmd.Process.Signal(s) // fails only if the program has exited
			}
		case err := <-exited:
			_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) // leftover children would keep the service's port open
			if cmd.ProcessState == nil {
				return fmt.Errorf("wait for the command: %w", err)
			}
			if status := cmd.ProcessState.Sys().(syscall.WaitStatus); status.Signaled() {
				return cli.Exit(exitSignalBase+int(status.Signal()), nil)
			}
			return cli.Exit(cmd.ProcessState.ExitCode(), nil)
		}
	}
}
