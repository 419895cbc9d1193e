//go:build !linux || !(amd64 || arm64)

package sandbox

import "errors"

func applyLandlock() error { return errors.ErrUnsupported }
func applySeccomp() error  { return errors.ErrUnsupported }
