//go:build !linux

package runner

import (
	"context"
	"syscall"
)

// Open refuses here; these only let the program be built.

func (process) sleep(context.Context) {}

func ownSession(bool) *syscall.SysProcAttr { return nil }
