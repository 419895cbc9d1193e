package acceptance

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

var (
	opCommand = regexp.MustCompile(`^(muster (?:counter|ipam) [^|]*?)( \|.*)?$`)
	duration  = regexp.MustCompile(`\d+\.\d+s|\(cached\)`)
)

// TestFunctionsPage runs the commands of docs/functions.md. The new module is outside the source
// tree, and is built without a network.
func TestFunctionsPage(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := newServerCluster(t, 1, nodePorts(t))
	tree, err := filepath.Abs("..")
	if err == nil {
		err = os.Symlink(musterBinary(), c.path("muster"))
	}
	if err != nil {
		t.Fatal(err)
	}
	url, _ := launch(t, "up", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--store", c.path("up")).waitReady()
	c.start(0).waitReady()
	// Files that the page writes to the source tree go to the test's directory instead.
	paths := strings.NewReplacer("data/admin.json", c.admin(0), "ipam.json", c.path("ipam.json"), "-o ipam", "-o "+c.path("ipam"), "./ipam ", c.path("ipam "),
		"n1.example.org", c.hosts[0])
	dir, token := c.dir, ""
	start := func(command string) *program {
		p := newProgram(t)
		p.cmd.Path, p.cmd.Args, p.cmd.Dir, p.cmd.SysProcAttr = "/bin/sh", []string{"sh", "-c", command}, dir, &syscall.SysProcAttr{Setpgid: true}
		p.cmd.Env = append(p.cmd.Env, "PATH="+c.dir+":"+os.Getenv("PATH"), "NATS_URL="+url, "GOPROXY=off")
		// With -trimpath, Go's build cache serves the new module although its directory differs in each run.
		p.cmd.Env = append(p.cmd.Env, "GOFLAGS="+os.Getenv("GOFLAGS")+" -trimpath")
		p.start()
		t.Cleanup(func() { _ = syscall.Kill(-p.cmd.Process.Pid, syscall.SIGKILL) }) // also what go run has started
		return p
	}
	const buildLimit = 10 * time.Minute
	for _, step := range readDocCommands(t, "../docs/functions.md") {
		command := strings.ReplaceAll(paths.Replace(step.command), "mu1_…", token)
		if strings.Contains(command, "./examples") {
			dir = tree
		}
		if !strings.Contains(command, " -o ") {
			command = opCommand.ReplaceAllString(command, "$1 -o table$2")
		}
		if name, isCd := strings.CutPrefix(command, "cd "); isCd {
			dir = filepath.Join(dir, name)
			continue
		} else if daemon, isDaemon := strings.CutSuffix(command, " &"); isDaemon {
			p := start(daemon)
			natstest.Eventually(t, buildLimit, daemon+" is ready", func() bool { return readyLine.MatchString(p.out.String()) || !p.running() })
			p.waitReady()
			continue
		}
		normalize := func(s string) string { return normalizeOutput(duration.ReplaceAllString(s, "…")) }
		var got string
		for deadline := time.Now().Add(startLimit); ; <-time.After(100 * time.Millisecond) {
			if subject, body, ok := parseNATSRequest(command); ok {
				reply, err := natstest.Connect(t, url).Request(subject, []byte(body), startLimit)
				if err != nil {
					t.Fatal(err)
				}
				got = string(reply.Data)
			} else if p := start(command); p.waitExit(buildLimit) != 0 {
				t.Fatalf("$ %s\nexit %d", step.command, p.exitCode)
			} else if got = p.out.String(); strings.HasPrefix(got, "mu1_") {
				token, got = strings.TrimSpace(got), "mu1_…"
			}
			// Only reads are repeated, because reactions and timers take a moment.
			if normalize(got) == normalize(paths.Replace(step.output)) {
				break
			} else if !strings.Contains(command, " view ") || time.Now().After(deadline) {
				t.Fatalf("$ %s\nprints\n%s\nthe page shows\n%s", step.command, got, step.output)
			}
		}
	}
	if document := c.must("asyncapi", "--nats", url); !strings.Contains(document, `"muster.ipam.allocate.{pool}"`) || !strings.Contains(document, `"muster.counter.changed.v1"`) {
		t.Error("the AsyncAPI document lacks a custom function")
	}
	dir = c.dir // the page has made the project there
	if p := start("muster new function counter 2>&1"); p.waitExit(startLimit) != 2 || !strings.Contains(p.out.String(), "already exists") {
		t.Errorf("a second project of the same name: exit %d: %s", p.exitCode, p.out)
	}
	c.refused(2, "reserved", "new", "function", "status")
}

var goBlock = regexp.MustCompile("(?s)```go\n(.*?)```")

// TestFunctionsPage_CodeIsReal checks that the Go code in the manual comes from files that are compiled.
func TestFunctionsPage_CodeIsReal(t *testing.T) {
	const counter = "../cmd/muster/internal/scaffold/template/main.go.txt"
	var sources string
	for _, file := range []string{counter, "../examples/ipam/main.go", "../examples/webhook/main.go", "../fn/example_test.go"} {
		sources += strings.Join(readLines(t, file), "\n") + "\n"
	}
	for _, page := range []string{"../docs/functions.md"} {
		blocks := goBlock.FindAllStringSubmatch(strings.Join(readLines(t, page), "\n"), -1)
		for _, m := range blocks {
			if !strings.Contains(sources, m[1]) {
				t.Errorf("%s shows code that no source file has:\n%s", page, m[1])
			}
		}
		if len(blocks) == 0 || strings.Count(blocks[0][1], "\n") > 25 {
			t.Errorf("%s does not begin with a counter of at most 25 lines", page)
		}
	}
}
