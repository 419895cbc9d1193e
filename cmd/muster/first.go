package main

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"syscall"

	"muster/cmd/muster/cli"
)

// lasting are the commands that run until they are told to stop, and whose own commands may leave processes running.
var lasting = []string{"hive", "sled", "serve", "up", "register"}

// isFirst tells whether this is process 1, as in a container, and is to run for long. Every process whose parent has ended is then its child, and
// to be buried by it; but who waits for any child takes the end of its own commands from those who wait for them. So process 1 does
// nothing else, and the program runs in a child of it.
func isFirst(args []string) bool {
	return os.Getpid() == 1 && len(args) > 1 && slices.Contains(lasting, cli.CommandName(args[1:]))
}

// passed are the signals that process 1 passes on. One that it was started to ignore, the program ignores, too.
var passed = []os.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGUSR1, syscall.SIGUSR2}

// runFirst is process 1: it starts the program, passes signals on to it, buries who has ended, and ends with the program, whose exit code it
// returns.
func runFirst(args []string) int {
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, slices.DeleteFunc(slices.Clone(passed), signal.Ignored)...)
	program, err := os.Executable()
	if err != nil {
		fmt.Fprintln(os.Stderr, "muster: find the program:", err)
		return cli.Fault
	}
	child, err := syscall.ForkExec(program, args, &syscall.ProcAttr{
		Env: os.Environ(), Files: []uintptr{0, 1, 2},
		Sys: &syscall.SysProcAttr{Setpgid: true}, // else it had a terminal's signals twice, and the second one ends it at once
	})
	if err != nil {
		fmt.Fprintln(os.Stderr, "muster: start the program as a child of process 1:", err)
		return cli.Fault
	}
	go func() {
		for s := range signals {
			_ = syscall.Kill(child, s.(syscall.Signal)) // it may have ended
		}
	}()
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, 0, nil)
		switch {
		case errors.Is(err, syscall.EINTR) || err == nil && pid != child:
		case err != nil:
			fmt.Fprintln(os.Stderr, "muster: wait for the program:", err)
			return cli.Fault
		case status.Signaled():
			return 128 + int(status.Signal()) // as shells have it
		default:
			return status.ExitStatus()
		}
	}
}
