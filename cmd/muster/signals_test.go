package main

import (
	"errors"
	"fmt"
	"os/exec"
	"syscall"
	"testing"

	"muster/runtime/natstest"
)

func TestSignals_FirstStopsGracefully(t *testing.T) {
	t.Parallel()
	p := startProcess(t, "serve", "--nats", natstest.Start(t).URL(), "--http", "127.0.0.1:0")
	p.readUntil(t, "ready nats=")
	p.stopWith(t, syscall.SIGTERM)
}

// The command cannot finish its shutdown: it is blocked in a write to a pipe that is never read.
func TestSignals_SecondKillsImmediately(t *testing.T) {
	t.Parallel()
	args := []string{"perms"}
	for i := range 1000 { // several times the capacity of a pipe
		args = append(args, fmt.Sprint("--role=hive:h", i))
	}
	p := startProcess(t, args...)
	p.readUntil(t, "\n")
	signals := 0
	natstest.Eventually(t, waitTimeout, "a further SIGTERM kills the process", func() bool {
		if p.cmd.Process.Signal(syscall.SIGTERM) == nil {
			signals++
		}
		return len(p.exited) > 0
	})
	var ended *exec.ExitError
	if err := <-p.exited; !errors.As(err, &ended) || ended.Sys().(syscall.WaitStatus).Signal() != syscall.SIGTERM || signals < 2 {
		t.Errorf("ended with %v after %d signals, want death by the second SIGTERM or a later one", err, signals)
	}
}
