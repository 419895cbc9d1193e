package acceptance

import (
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"muster/internal/testing/tier"
)

// functionFigures matches the versions, sizes and revisions that differ from run to run.
var functionFigures = regexp.MustCompile(`\+\w{12}|[\d.]+ K?i?B of [\d.]+ \w+|about \d+% .*|  \d+  `)

// TestOperateFunctionsPage runs the commands of docs/operate-functions.md as an operator, and checks
// what other roles may do.
func TestOperateFunctionsPage(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	binary, c := buildProgram(t, "../examples/ipam"), startServerCluster(t, 1)
	c.must("login", c.asAdmin("user", "add", "function:ipam", "--events", "rack"), "--out", c.path("ipam.json"))
	operator, reader, caller := c.login("operator:alice"), c.login("reader"), c.login("caller:ipam")
	ipam := startFunction(t, binary, "--context", c.path("ipam.json"))
	normalize := func(s string) string { return normalizeOutput(functionFigures.ReplaceAllString(s, "  ")) }
	for _, step := range readDocCommands(t, "../docs/operate-functions.md") {
		line, isQuiet := strings.CutSuffix(strings.ReplaceAll(step.command, "data/admin.json", c.admin(0)), " >/dev/null")
		args := strings.Fields(line)[1:]
		if !strings.Contains(line, "--context") {
			args = append(args, "--context", operator)
		}
		if !isQuiet {
			args = append(args, "-o", "table")
		}
		if line == "muster function remove ipam" {
			c.must("ipam", "allocate", "lab.example.org", "--owner", "db", "--context", caller)
			c.must("ipam", "view", "lab.example.org", "--context", reader)
			c.refused(3, "Permissions Violation", "function", "history", "ipam", "--context", caller)
			c.refused(4, "is running", "function", "remove", "ipam", "--data", "--yes", "--context", c.admin(0))
			ipam.signal(syscall.SIGTERM)
			ipam.waitExit(startLimit)
			c.refused(5, "no replica", "ipam", "release", "lab.example.org", "--owner", "db", "--context", caller)
			if history := c.must("function", "history", "ipam", "--context", reader); !strings.Contains(history, `"key":"lab.example.org"`) {
				t.Errorf("the history of a stopped function: %s", history)
			}
			c.refused(3, "Permissions Violation", "function", "remove", "ipam", "--context", reader)
			c.refused(3, "needs the role admin", "function", "remove", "ipam", "--data", "--yes", "--context", operator)
		}
		// History is repeated, because a change takes a moment to become an event.
		for deadline := time.Now().Add(startLimit); ; <-time.After(100 * time.Millisecond) {
			if got := c.must(args...); isQuiet || normalize(got) == normalize(step.output) {
				break
			} else if !strings.Contains(line, " history ") || time.Now().After(deadline) {
				t.Fatalf("$ %s\nprints\n%s\nthe page shows\n%s", step.command, got, step.output)
			}
		}
	}
}
