//go:build !linux

package process

import (
	"context"
	"syscall"
)

// These stubs let the package build on systems other than Linux, where Muster does not run agents.
// process_linux.go has the implementations and their documentation.

func (ID) waitOnPidfd(context.Context) {}

// NewSession returns nil on this system.
func NewSession(bool) *syscall.SysProcAttr { return nil }

func hasExited(int) bool { return false }

// SetTag does nothing on this system.
func (ID) SetTag() {}

func readTag(int) uint64 { return 0 }

func hasDelegateXattr(string) bool { return false }
