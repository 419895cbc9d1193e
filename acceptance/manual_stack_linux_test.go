package acceptance

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// TestRecipes_StackGuide runs docs/stack.md with PostgreSQL, Node and HAProxy. HAProxy is under load
// from the first version to the end, and no request may fail.
func TestRecipes_StackGuide(t *testing.T) {
	tier.Needs(t, "haproxy", "curl", "npm", "initdb")
	t.Parallel()
	c, dns, port := newServerCluster(t, 1, nodePorts(t)), freeDNSAddress(t), natstest.Ports(t, 3)
	u := newTutorial(c)
	u.unprivileged = true
	u.ports = strings.NewReplacer("127.0.0.1:4222 --store", c.hosts[0]+" --http 127.0.0.1:0 --store", "127.0.0.1:4222", c.hosts[0], "127.0.0.1:8053", dns,
		"8000", fmt.Sprint(port), " demo", " "+c.path("demo"))
	for _, hive := range []string{"h1", "h2", "h3"} {
		t.Cleanup(func() { killAgentsIn(c.path("demo/" + hive)) })
	}
	page := strings.Join(readLines(t, "../docs/stack.md"), "\n")
	for _, name := range []string{"db", "web", "lb", "backup"} {
		if file := strings.Join(readLines(t, "../examples/stack/"+name+".yaml"), "\n"); !strings.Contains(page, file) || strings.Contains(file, "127.0") {
			t.Errorf("the page does not show %s.yaml, or that has an address", name)
		}
	}
	stopLoad, pids := func() { t.Fatal("the load never started") }, ""
	webPIDs := func() string { return u.output("cat h2/notes/web.json h3/notes/web.json | grep -o '\"pid\":[0-9]*'") }
	for _, step := range readDocCommands(t, "../docs/stack.md") {
		switch {
		case step.command == "cd demo":
			u.workDir = c.path("demo")
			u.run(docCommand{command: fmt.Sprintf("sed -i 's/800[0]/%d/; s/8080/%d/; s/5432/%d/' stack/*.yaml", port, port+1, port+2)})
			continue
		case strings.HasPrefix(step.command, "export "):
			u.env = append(u.env, strings.Fields(strings.Replace(u.ports.Replace(step.command), "$PWD", u.workDir, 1))[1:]...)
			continue
		case strings.Contains(step.command, "s/hello/welcome/"):
			stopLoad = proxy{t: t, address: fmt.Sprint("127.0.0.11:", port)}.startLoad()
		case strings.Contains(step.command, "vists"):
			pids = webPIDs()
		case step.command == "muster hive drain h3" && webPIDs() != pids:
			t.Error("the failed migration, or its withdrawal, has restarted an instance")
		case strings.Contains(step.command, "--undo"):
			u.run(docCommand{command: fmt.Sprintf("! curl -s http://127.0.0.13:%d/ && test -e h3/agents/web/app/server.js", port+1)})
		}
		u.run(step)
	}
	stopLoad()

	if got := u.output("muster app run web -- psql -Atc 'select name from migrations order by 1'"); got != "1-visits.sql\n2-time.sql\n" {
		t.Errorf("the database has the migrations %q", got)
	}
	if got := u.output(`muster app status web | grep -o '"kind":"release"' | wc -l`); got != "3\n" {
		t.Errorf("three versions had %s releases", got)
	}
	u.run(docCommand{command: "muster declare label h2 --labels db=primary >/dev/null && muster watch app db && test ! -e h2/agents/db", output: "h2 is held back"})
	u.run(docCommand{command: "muster hive drain h1 && muster hive drain h2 && muster hive drain h3", output: "stops the last healthy instance of app db\nh3 is drained"})
	logs, _ := filepath.Glob(c.path("demo/*.log")) // the pattern is valid
	for _, log := range logs {
		if text, err := os.ReadFile(log); err != nil || strings.Contains(string(text), "correct-horse") || strings.Contains(strings.ToLower(string(text)), "violation") {
			t.Errorf("%s has a secret or a permission violation: %v\n%s", log, err, text)
		}
	}
	u.run(docCommand{command: "! grep -r correct-horse h?/runs"})
}
