package runs

import (
	"encoding/gob"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
)

// This file is the waiter, a second instance of the hive's executable. It is the parent of a run's command,
// and writes the command's outcome to a file, so that a restart of the hive does not lose that.

const (
	waiterName = "muster-waits-for-a-run" // as argv[0]
	outcomeFD  = 3
	// cannotStart begins the outcome of a command that has not run. Any other outcome is an exit code.
	cannotStart = "cannot start: "
)

func init() {
	if len(os.Args) == 1 && os.Args[0] == waiterName {
		wait()
		os.Exit(0)
	}
}

// wait starts nothing unless it can read a whole [Launch] from standard input.
func wait() {
	// The stop signal goes to all processes of the run. A handled signal, unlike an ignored one, is reset by exec.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGTERM, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGHUP, syscall.SIGUSR1, syscall.SIGUSR2)
	syscall.CloseOnExec(outcomeFD)
	var l Launch
	if gob.NewDecoder(os.Stdin).Decode(&l) != nil {
		return
	}
	_ = os.Setenv("PATH", "/usr/local/bin:/usr/bin:/bin") // for LookPath; the value is valid
	for _, v := range l.Env {
		if path, ok := strings.CutPrefix(v, "PATH="); ok {
			_ = os.Setenv("PATH", path) // likewise
		}
	}
	outcome, err := os.NewFile(outcomeFD, "outcome"), os.Chdir(l.Dir)
	cmd := exec.Command(l.Command[0], l.Command[1:]...)
	if cmd.Env, cmd.Stdout, cmd.Stderr = append([]string{}, l.Env...), os.Stdout, os.Stderr; errors.Is(cmd.Err, exec.ErrDot) {
		cmd.Err = nil
	}
	if err == nil {
		err = cmd.Run()
	}
	if cmd.ProcessState == nil {
		fmt.Fprintf(outcome, "%s%.500v", cannotStart, err)
	} else if status, _ := cmd.ProcessState.Sys().(syscall.WaitStatus); status.Signaled() {
		fmt.Fprint(outcome, 128+int(status.Signal()))
	} else {
		fmt.Fprint(outcome, status.ExitStatus())
	}
}
