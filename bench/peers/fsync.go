package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"time"
)

// This file counts and delays the fsyncs of a server, with the Linux tools perf and strace.

// delayFsync returns a command that runs command with delay added to each fsync and fdatasync.
func delayFsync(delay time.Duration, command []string) []string {
	if delay == 0 {
		return command
	}
	// With -D the server keeps the process id, so that killing the command kills the server.
	// --seccomp-bpf lets all other system calls run at full speed.
	return append([]string{
		"strace", "-D", "-f", "--seccomp-bpf", "-o", "/dev/null", "-e", "trace=fsync,fdatasync",
		"-e", fmt.Sprintf("inject=fsync,fdatasync:delay_exit=%d", delay.Microseconds()),
	}, command...)
}

// countFsyncs starts counting the fsync and fdatasync calls of the given processes. stop returns the
// count, or false if perf is missing or may not read the kernel's tracepoints.
func countFsyncs(ctx context.Context, pids []int) (stop func() (n int, counted bool)) {
	var list []string
	for _, pid := range pids {
		list = append(list, strconv.Itoa(pid))
	}
	// perf counts for as long as cat runs.
	cmd := exec.CommandContext(ctx, "perf", "stat", "-x,", "-e", "syscalls:sys_enter_fsync,syscalls:sys_enter_fdatasync", "-p", strings.Join(list, ","), "--", "cat")
	var report bytes.Buffer
	cmd.Stderr = &report
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if inErr != nil || outErr != nil || cmd.Start() != nil {
		return func() (int, bool) { return 0, false }
	}
	fmt.Fprintln(in)
	_, _ = bufio.NewReader(out).ReadString('\n') // the echo proves that counting has begun; a failure shows in Wait
	return func() (n int, counted bool) {
		_ = in.Close() // Wait reports any failure
		if cmd.Wait() != nil {
			return 0, false
		}
		for line := range strings.Lines(report.String()) {
			first, _, _ := strings.Cut(line, ",")
			if count, err := strconv.Atoi(first); err == nil {
				n, counted = n+count, true
			}
		}
		return n, counted
	}
}
