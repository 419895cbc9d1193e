package main

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"syscall"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/cmdline"
)

// This file is a minimal init process, like tini, for when muster runs as PID 1 in a container.
//
// PID 1 inherits every orphaned process and must reap it. But waiting for any child would also
// consume the exit statuses of the commands that muster itself starts with os/exec. PID 1 therefore
// only reaps children and forwards signals, and runs the actual program as its child.

// daemonCommands are the long-running subcommands, whose child processes may leave orphans.
var daemonCommands = []string{"hive", "sled", "serve", "server", "up", "register"}

// isDaemon reports whether args, which omit the program's name, select a daemon command.
func isDaemon(args []string) bool {
	_, rest := cmdline.CutShared(args)
	if len(rest) == 0 || rest[0] == "hive" && cli.CommandName(rest[1:]) == "list" {
		return false
	}
	return slices.Contains(daemonCommands, rest[0])
}

// needsInit reports whether this process is PID 1 and args (os.Args) selects a daemon command.
func needsInit(args []string) bool {
	return os.Getpid() == 1 && len(args) > 1 && isDaemon(args[1:])
}

// forwardedSignals are the signals that PID 1 forwards to its child. A signal that was ignored when
// PID 1 started is not forwarded, and the child starts with that signal ignored too.
var forwardedSignals = []os.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGUSR1, syscall.SIGUSR2}

// runInit starts this executable again as a child with the same args, forwards signals to it, and
// reaps all children. When that child exits, runInit returns its exit code.
func runInit(args []string) int {
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, slices.DeleteFunc(slices.Clone(forwardedSignals), signal.Ignored)...)
	program, err := os.Executable()
	if err != nil {
		fmt.Fprintln(os.Stderr, "muster: find the program:", err)
		return cli.Fault
	}
	child, err := syscall.ForkExec(program, args, &syscall.ProcAttr{
		Env: os.Environ(), Files: []uintptr{0, 1, 2},
		// Without its own process group, the child would get a terminal's signals twice, directly
		// and forwarded. The child would take the second one as a request to skip its graceful
		// shutdown.
		Sys: &syscall.SysProcAttr{Setpgid: true},
	})
	if err != nil {
		fmt.Fprintln(os.Stderr, "muster: start the program as a child of process 1:", err)
		return cli.Fault
	}
	go func() {
		for s := range signals {
			_ = syscall.Kill(child, s.(syscall.Signal)) // fails if the child has already exited
		}
	}()
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, 0, nil)
		switch {
		case errors.Is(err, syscall.EINTR) || err == nil && pid != child: // interrupted, or reaped an orphan: keep waiting
		case err != nil:
			fmt.Fprintln(os.Stderr, "muster: wait for the program:", err)
			return cli.Fault
		case status.Signaled():
			return 128 + int(status.Signal()) // the shell convention
		default:
			return status.ExitStatus()
		}
	}
}
