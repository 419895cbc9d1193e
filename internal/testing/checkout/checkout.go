// Package checkout is for tests whose child processes read this repository, as the go command does
// when it builds muster.
//
// Go's test cache knows only what the test process itself links and opens. Without this package, it
// would report such a test as passed after a change that breaks it.
package checkout

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
)

// Root returns the root directory of the module, and makes the cached result of the calling package's
// tests depend on every file in it. Call it from a test, because the cache does not observe TestMain.
var Root = sync.OnceValue(func() string {
	root := findRoot()

	// For each directory that a test opens, the cache records the sizes and times of its files.
	err := filepath.WalkDir(root+"/", func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if path != root+"/" && entry.IsDir() && holdsNoSources(entry.Name()) {
			return fs.SkipDir
		}
		return nil
	})
	if err != nil {
		panic(fmt.Sprintf("read the checkout: %v", err))
	}
	return root
})

// Go returns a go command that runs in [Root].
func Go(args ...string) *exec.Cmd {
	cmd := exec.Command("go", args...)
	cmd.Dir = Root()
	return cmd
}

// packageDir is where the tests have started. A test may change the working directory.
var packageDir, errPackageDir = os.Getwd()

func findRoot() string {
	if errPackageDir != nil {
		panic(fmt.Sprintf("find the checkout: %v", errPackageDir))
	}
	for dir := packageDir; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
	}
	panic("find the checkout: there is no go.mod above " + packageDir)
}

func holdsNoSources(dir string) bool {
	return strings.HasPrefix(dir, ".") || dir == "node_modules"
}
