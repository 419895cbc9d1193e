package cli

import (
	"errors"
	"slices"
	"syscall"
)

// transientErrors come from the state of the machine, which may change by itself.
var transientErrors = []syscall.Errno{
	syscall.ENOSPC, syscall.EDQUOT, syscall.EROFS, syscall.EIO, syscall.ESTALE, syscall.ETIMEDOUT, syscall.ENOTCONN,
	syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.EAGAIN,
}

// restartable turns a daemon's usage error into a [Fault] if a full disk or the like has caused it. The
// systemd units do not restart a daemon that exits with [Usage].
func restartable(err error) error {
	ended, hasCode := errors.AsType[*Ended](err)
	errno, _ := errors.AsType[syscall.Errno](err)
	if hasCode && ended.Code == Usage && slices.Contains(transientErrors, errno) {
		return Exit(Fault, err)
	}
	return err
}
