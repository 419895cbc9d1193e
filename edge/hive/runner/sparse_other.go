//go:build !linux

package runner

import "os"

// These stubs for the sparse-file support in sparse_linux.go let the package build on other
// systems. They are never used, because Open returns ErrUnsupported there.

const seekData, seekHole = -1, -1

func punchHole(*os.File, int64) {}
