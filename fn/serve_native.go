//go:build !wasip1

package fn

import (
	"muster/internal/fn/core"
	"muster/internal/fn/host"
)

func serve(def *core.Function) (exitCode int) { return host.Main(def) }
