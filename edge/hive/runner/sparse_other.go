//go:build !linux

package runner

import "os"

// These stubs let the package build on systems other than Linux. They replace sparse_linux.go,
// which frees disk space by punching holes into files. They are never used, because the package's
// constructor, Open, returns ErrUnsupported on those systems.

const seekData, seekHole = -1, -1

func punchHole(*os.File, int64) {}
