//go:build faults || clients

package acceptance

import (
	"os/exec"
	"strings"
	"sync"
	"testing"
)

// buildNATSTool runs once, because Go rewrites the executable in its cache, which cannot run meanwhile.
var buildNATSTool = sync.OnceValues(func() ([]byte, error) {
	build := exec.Command("go", "tool", "-modfile=tools/go.mod", "-n", "nats")
	build.Dir = ".."
	return build.Output()
})

// natsTool returns the path of the nats command-line tool.
func natsTool(t testing.TB) string {
	t.Helper()
	tool, err := buildNATSTool()
	if err != nil {
		t.Fatalf("build the nats tool: %v", err)
	}
	return strings.TrimSpace(string(tool))
}
