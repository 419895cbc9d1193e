package acceptance

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"muster/internal/testing/tier"
)

var storeFlag = regexp.MustCompile(`--store \w+`)

// TestDeployPage runs the commands of docs/deploy.md, with loopback ports in place of its hosts.
func TestDeployPage(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := newServerCluster(t, 3, nodePorts(t))
	for name, target := range map[string]string{"muster": musterBinary(), "nats": natsTool(t)} {
		if err := os.Symlink(target, c.path(name)); err != nil {
			t.Fatal(err)
		}
	}
	hosts := strings.NewReplacer("n1.example.org:4222", c.hosts[0], "n1.example.org", c.hosts[0], "n2.example.org", c.hosts[1], "n3.example.org", c.hosts[2])
	start := func(command string) *program {
		p := newProgram(t)
		p.cmd.Path, p.cmd.Args, p.cmd.Dir = "/bin/sh", []string{"sh", "-c", command}, c.dir
		p.cmd.Env = append(p.cmd.Env, "PATH="+c.dir+":"+os.Getenv("PATH"), "XDG_CONFIG_HOME="+c.path("config"))
		p.start()
		return p
	}
	wants := map[string]string{"muster status": "1 in sync", "nats req": `"web"`, "nats micro": "muster-rollout", "muster user list": "hive:h1"}
	token, steps := "", readDocCommands(t, "../docs/deploy.md")
	c.nodes = nil
	for _, step := range steps {
		command := strings.ReplaceAll(hosts.Replace(step.command), "mu1_…", token)
		switch {
		case strings.HasPrefix(command, "muster server --host"):
			for i := range c.nodes {
				c.stop(i, syscall.SIGTERM)
			}
			c.nodes = []*program{start("exec " + command + " --http 127.0.0.1:0 --dns 127.0.0.1:0")}
			for i := 1; i < 3 && strings.Contains(command, "--peers"); i++ {
				c.nodes = append(c.nodes, start(fmt.Sprintf("exec %s --host %s --http 127.0.0.1:0 --dns 127.0.0.1:0", storeFlag.ReplaceAllString(command, fmt.Sprint("--store n", i)), c.hosts[i])))
			}
			c.waitReady()
			continue
		case strings.HasPrefix(command, "muster hive"):
			t.Cleanup(func() { killAgentsIn(c.path("hive")) })
			start("exec " + command).waitLog("enrolled")
			continue
		case strings.HasPrefix(command, "muster status"):
			admin := c.connect(c.path("data/admin.json"))
			waitHive(t, admin, "h1", isInSync)
		}
		p := start(command)
		if p.waitExit(clusterLimit) != 0 {
			t.Fatalf("$ %s\nexit %d", step.command, p.exitCode)
		}
		out := p.out.String()
		if strings.HasPrefix(out, "mu1_") {
			token, out = strings.TrimSpace(out), "mu1_…\n"
		}
		if step.output != "" && out != hosts.Replace(step.output) {
			t.Errorf("$ %s\nprints\n%s\nthe page shows\n%s", step.command, out, step.output)
		}
		for prefix, want := range wants {
			if strings.HasPrefix(command, prefix) && strings.Contains(out, want) {
				delete(wants, prefix)
			}
		}
	}
	if len(wants) > 0 || !strings.Contains(c.nodes[0].out.String(), "Restored the backup") {
		t.Errorf("missing output: %v", wants)
	}
}
