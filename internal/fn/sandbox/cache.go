package sandbox

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"sync"
)

// Compiles reports whether a command from [Command] has a WASI module whose machine code is not cached.
func Compiles(cmd *exec.Cmd) bool {
	module, cacheDir := cmd.Args[1], cmd.Args[2]
	if _, err := os.Stat(filepath.Join(cacheDir, cacheMarker())); err == nil {
		return false
	}

	file, err := os.Open(module)
	if err != nil {
		return false // the process reports it
	}
	defer file.Close() //nolint:errcheck // it was only read

	header, err := io.ReadAll(io.LimitReader(file, 4))

	return err == nil && IsWASM(header)
}

// markCached records that cacheDir has the machine code, unless the cache has failed and was removed.
func markCached(cacheDir string) {
	if cacheDir != "" {
		_ = os.WriteFile(filepath.Join(cacheDir, cacheMarker()), nil, 0o600) // without it, a start only waits for its turn
	}
}

// cacheMarker returns the name of that record. Each version of wazero compiles anew.
var cacheMarker = sync.OnceValue(func() string {
	if build, ok := debug.ReadBuildInfo(); ok {
		for _, module := range build.Deps {
			if module.Path == "github.com/tetratelabs/wazero" {
				return "complete-" + module.Version
			}
		}
	}

	return "complete"
})
