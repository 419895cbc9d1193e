package acceptance

import (
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

var windowEnd = regexp.MustCompile(`"ends":"[^"]+"`)

// testHTTPPage runs the commands of docs/http.md, given the programs that it builds.
func testHTTPPage(t *testing.T, limiter, webhook string) {
	tier.Needs(t, "curl", "openssl")
	c := newServerCluster(t, 1, nodePorts(t))
	up := launch(t, "up", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--ingress", "127.0.0.1:0", "--store", c.path("up"), "--hives", "0", "--sleds", "0")
	natsURL, _ := up.waitReady()
	addresses := strings.NewReplacer("localhost:8080", up.ingressURL(),
		"https://n1.example.org:8443", c.start(0, "--ingress", "127.0.0.1:0", "--ingress-tls").ingressURL(), "n1.example.org", c.hosts[0])
	for name, target := range map[string]string{"muster": musterBinary(), "limiter": limiter, "webhook": webhook, "data": c.store(0)} {
		if err := os.Symlink(target, c.path(name)); err != nil {
			t.Fatal(err)
		}
	}
	exports := "export NATS_URL=" + natsURL + "\n"
	start := func(command string) *program {
		p := newProgram(t)
		p.cmd.Path, p.cmd.Args, p.cmd.Dir, p.cmd.SysProcAttr = "/bin/sh", []string{"sh", "-c", exports + command}, c.dir, &syscall.SysProcAttr{Setpgid: true}
		p.cmd.Env = append(p.cmd.Env, "PATH="+c.dir+":"+os.Getenv("PATH"), "no_proxy=*")
		p.start()
		return p
	}
	normalize := func(s string) string { return normalizeOutput(windowEnd.ReplaceAllString(s, "…")) }
	for _, step := range readDocCommands(t, "../docs/http.md") {
		command := addresses.Replace(step.command)
		switch daemon, isDaemon := strings.CutSuffix(command, " &"); {
		case command == "go build ./examples/limiter", command == "go build ./examples/webhook":
		case strings.HasPrefix(command, "export NATS_CONTEXT="): // the page turns to muster server
			exports = command + "\n"
		case strings.HasPrefix(command, "export "):
			exports += command + "\n"
		case isDaemon:
			start("exec " + daemon).waitReady()
		default:
			for deadline := time.Now().Add(startLimit); ; <-time.After(100 * time.Millisecond) {
				p := start(command)
				if p.waitExit(startLimit) == 0 && normalize(p.out.String()) == normalize(addresses.Replace(step.output)) {
					break
				} else if !strings.Contains(command, "/show/") || time.Now().After(deadline) { // triggers take a moment
					t.Fatalf("$ %s\nprints\n%s%s\nthe page shows\n%s", step.command, p.out, p.err, step.output)
				}
			}
		}
	}
	if audit := c.asAdmin("user", "audit"); !regexp.MustCompile(`caller.limiter.shop.*http\.request.*revoked`).MatchString(audit) {
		t.Errorf("the audit lacks the refused token:\n%s", audit)
	}
	if events := c.asAdmin("function", "history", "limiter", "::1"); !strings.Contains(events, "caller.limiter.shop") {
		t.Errorf("the key's history lacks its caller:\n%s", events)
	}
	admin := c.connect(c.admin(0))
	natstest.Eventually(t, clusterLimit, "the idle key expires", func() bool {
		reply, err := admin.Request("muster.limiter.list", nil, startLimit)
		return err == nil && strings.Contains(string(reply.Data), `"records":[]`)
	})
	code := goBlock.FindStringSubmatch(strings.Join(readLines(t, "../docs/http.md"), "\n"))[1]
	if !strings.Contains(strings.Join(readLines(t, "../examples/webhook/main.go"), "\n"), code) {
		t.Errorf("the example lacks the page's code %s", code)
	}
}
