//go:build !linux

package runner

import (
	"context"
	"os"
	"syscall"
)

// Open refuses here; these only let the program be built.

func (process) sleep(context.Context) {}

func ownSession(bool) *syscall.SysProcAttr { return nil }

func exited(int) bool { return false }

func (process) setTag() {}

func tagOf(int) uint64 { return 0 }

func markedDelegated(string) bool { return false }

func punchHole(*os.File, int64) {}

const seekData, seekHole = -1, -1
