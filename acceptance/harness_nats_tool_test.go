//go:build faults || clients

package acceptance

import (
	"os/exec"
	"strings"
	"testing"
)

// natsTool builds the nats command-line tool, and returns its path.
func natsTool(t *testing.T) string {
	t.Helper()
	build := exec.Command("go", "tool", "-modfile=tools/go.mod", "-n", "nats")
	build.Dir = ".."
	tool, err := build.Output()
	if err != nil {
		t.Fatalf("build the nats tool: %v", err)
	}
	return strings.TrimSpace(string(tool))
}
