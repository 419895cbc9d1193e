package acceptance

import (
	"fmt"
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

// terminalBar matches a progress bar as a terminal shows it.
var terminalBar = regexp.MustCompile(`^(\w+) +\[[#.]+\] `)

// tutorial runs the commands of a page in a shell, with ports of its own.
type tutorial struct {
	*serverCluster
	workDir      string
	env          []string
	ports        *strings.Replacer
	unprivileged bool // if the test runs as root, its commands appear to be another user's
}

// newTutorial starts in Muster's source tree.
func newTutorial(c *serverCluster) *tutorial {
	t := c.t
	tree, err := filepath.Abs("..")
	for name, file := range map[string]string{"muster": musterBinary(), "nats": natsTool(t)} {
		if err == nil {
			err = os.Symlink(file, c.path(name))
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return &tutorial{serverCluster: c, workDir: tree, env: []string{"PATH=" + c.dir + ":" + os.Getenv("PATH"), "HOME=" + os.Getenv("HOME"), "XDG_CONFIG_HOME=" + c.dir}}
}

// output returns what a command prints. It must succeed.
func (u *tutorial) output(command string) string {
	p := u.start(command)
	if p.waitExit(startLimit) != 0 {
		u.t.Fatalf("$ %s\n%s", command, p.out)
	}
	return p.out.String()
}

func (u *tutorial) start(command string) *program {
	p := newProgram(u.t)
	p.cmd.Path, p.cmd.Args, p.cmd.Dir, p.cmd.SysProcAttr = "/bin/sh", []string{"sh", "-c", command}, u.workDir, &syscall.SysProcAttr{Setpgid: true}
	p.cmd.Env, p.cmd.Stderr = append(p.cmd.Env, u.env...), p.out
	if u.unprivileged && os.Geteuid() == 0 { // a user namespace needs no account, and keeps the files accessible
		nobody := []syscall.SysProcIDMap{{ContainerID: 65534, HostID: 0, Size: 1}}
		p.cmd.SysProcAttr.Cloneflags, p.cmd.SysProcAttr.UidMappings = syscall.CLONE_NEWUSER, nobody
	}
	p.start()
	u.t.Cleanup(func() { _ = syscall.Kill(-p.cmd.Process.Pid, syscall.SIGKILL) })
	return p
}

// run runs one step. The page shortens outputs, so each of its lines must be part of the real one.
func (u *tutorial) run(step docCommand) {
	command := strings.Replace(u.ports.Replace(step.command), " --yes", " --yes -o table", 1)
	var p *program
	if daemon, isDaemon := strings.CutSuffix(command, " &"); isDaemon {
		p = u.start(daemon)
		natstest.Eventually(u.t, clusterLimit, daemon+" is ready", func() bool { return strings.Contains(p.out.String(), strings.TrimSpace(u.ports.Replace(step.output))) })
	} else if p = u.start(command); p.waitExit(10*time.Minute) != 0 {
		u.t.Fatalf("$ %s\n%s\nexit %d", step.command, p.out, p.exitCode)
	}
	rest := normalizeOutput(p.out.String())
	for line := range strings.Lines(u.ports.Replace(step.output)) {
		var found bool
		if _, rest, found = strings.Cut(rest, normalizeOutput(terminalBar.ReplaceAllString(line, "$1="))); !found {
			u.t.Fatalf("$ %s\nprints\n%s\nthe page shows\n%s", step.command, p.out, step.output)
		}
	}
}

// TestRecipes_AppsTutorial runs the tutorial on `muster server` with enrolled hives. HAProxy is
// under load from the first version until the app is pruned, and no request may fail.
func TestRecipes_AppsTutorial(t *testing.T) {
	tier.Needs(t, "haproxy", "curl")
	t.Parallel()
	c, dns, port := newServerCluster(t, 1, nodePorts(t)), freeDNSAddress(t), natstest.Ports(t, 2)
	u := newTutorial(c)
	u.ports = strings.NewReplacer("127.0.0.1:4222 --store", c.hosts[0]+" --http 127.0.0.1:0 --store", "127.0.0.1:4222", c.hosts[0], "127.0.0.1:8053", dns,
		"8080", fmt.Sprint(port), " demo/", " "+c.path("demo")+"/", "ipam.yaml demo", "ipam.yaml "+c.path("demo"))
	for _, hive := range []string{"h1", "h2", "h3", "h4"} {
		t.Cleanup(func() { killAgentsIn(c.path("demo/" + hive)) })
	}
	page := strings.Join(readLines(t, "../docs/apps.md"), "\n")
	if file := strings.Join(readLines(t, "../examples/web/web.yaml"), "\n"); !strings.Contains(page, file) {
		t.Error("the page does not show examples/web/web.yaml")
	}
	var lb haproxy
	stopLoad := func() { t.Fatal("the load never started") }
	for _, step := range readDocCommands(t, "../docs/apps.md") {
		switch {
		case step.command == "cd demo":
			u.workDir = c.path("demo")
			u.run(docCommand{command: fmt.Sprintf("sed -i 's/808[0]/%d/; s/8081/%d/' fleet/web.yaml ipam.yaml", port, port+1)})
			continue
		case strings.HasPrefix(step.command, "export "):
			u.env = append(u.env, strings.Replace(strings.TrimPrefix(step.command, "export "), "$PWD", u.workDir, 1))
			continue
		case strings.Contains(step.command, "secret set admin") && lb.t == nil: // a person types more slowly than hives enrol
			natstest.Eventually(t, clusterLimit, "three hives have enrolled", func() bool {
				p := u.start("muster declare search --select role=web")
				return p.waitExit(startLimit) == 0 && strings.Contains(p.out.String(), `"total":3`)
			})
		case strings.Contains(step.command, "s/hello/bonjour/"):
			lb = startHAProxy(t, dns)
			lb.waitAnswers("hello from h1\n", "hello from h2\n", "hello from h3\n")
			stopLoad = lb.startLoad()
		case strings.Contains(step.command, "--prune"):
			lb.waitAnswers("bonjour from h1\n", "bonjour from h2\n", "bonjour from h3\n", "bonjour from h4\n")
			stopLoad()
		}
		u.run(step)
	}
	u.run(docCommand{command: "muster declare history h2 --agent web", output: "app-web-v2"})
	if p := u.start("muster declare history h2 --agent web | grep -c greting"); p.waitExit(startLimit) == 0 {
		t.Error("the broken version reached a second hive")
	}
	natstest.Eventually(t, clusterLimit, "the pruned app has stopped, and all is well", func() bool {
		return u.start(u.ports.Replace("! curl -s http://127.0.0.14:8080/ && test -e h4/agents/web/web && muster status")).waitExit(startLimit) == 0
	})
	for _, log := range []string{"server.log", "h1.log", "h4.log"} {
		if text := strings.Join(readLines(t, c.path("demo/"+log)), "\n"); strings.Contains(text, "-password") || strings.Contains(strings.ToLower(text), "violation") {
			t.Errorf("%s has a secret or a permission violation:\n%s", log, text)
		}
	}
	u.run(docCommand{command: "muster app remove ipam && muster watch app ipam", output: "ipam removed"})
}
