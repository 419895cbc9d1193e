package acceptance

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

var (
	logTime         = regexp.MustCompile(`\d{4}-\d\d-\d\dT\S+`)
	printsTable     = regexp.MustCompile(`^muster (counter|function (deploy|rollback|grant|remove))[^|]*?( 2>&1|$)`)
	javaScriptBlock = regexp.MustCompile("(?s)```(?:js|python)\n(.*?)```")
)

// shellOnUp runs shell commands in a directory of its own, beside muster up.
type shellOnUp struct {
	*serverCluster
	url, cwd string
}

func newShellOnUp(t *testing.T) *shellOnUp {
	c := newServerCluster(t, 1, nodePorts(t))
	if err := os.Symlink(musterBinary(), c.path("muster")); err != nil {
		t.Fatal(err)
	}
	url, _ := launch(t, "up", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--store", c.path("up"), "--hives", "0", "--sleds", "0").waitReady()
	return &shellOnUp{c, url, c.dir}
}

func (s *shellOnUp) start(command string) *program {
	p := newProgram(s.t)
	p.cmd.Path, p.cmd.Args, p.cmd.Dir = "/bin/sh", []string{"sh", "-c", command}, s.cwd
	p.cmd.Env = append(p.cmd.Env, "PATH="+s.dir+":"+os.Getenv("PATH"), "NATS_URL="+s.url)
	p.start()
	return p
}

// expect runs a command, and checks its exit code and a part of its output.
func (s *shellOnUp) expect(command string, code int, want string) {
	s.t.Helper()
	if p := s.start(command); p.waitExit(clusterLimit) != code || !strings.Contains(p.out.String()+p.err.String(), want) {
		s.t.Errorf("$ %s\nexit %d, want %d and %q", command, p.exitCode, code, want)
	}
}

// TestHostingPages runs the commands of docs/hosting.md, and then those of docs/guests.md.
func TestHostingPages(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := newShellOnUp(t)
	examples, err := filepath.Abs("../examples")
	if err != nil {
		t.Fatal(err)
	}
	for _, step := range slices.Concat(readDocCommands(t, "../docs/hosting.md"), readDocCommands(t, "../docs/guests.md")) {
		command := strings.ReplaceAll(step.command, " examples/", " "+examples+"/")
		if end := printsTable.FindStringSubmatchIndex(command); end != nil {
			command = command[:end[6]] + " -o table" + command[end[6]:]
		}
		var got string
		if name, isCd := strings.CutPrefix(command, "cd "); isCd {
			s.cwd = filepath.Join(s.cwd, name)
		} else if daemon, isDaemon := strings.CutSuffix(command, " &"); isDaemon {
			tier.Needs(t, "python3") // for the rest of the page
			s.expect("muster function remove counter --data --yes", 0, "KV_muster_fn_counter")
			p := s.start("exec " + daemon)
			p.waitReady()
			defer func() {
				if p.signal(syscall.SIGTERM); p.waitExit(startLimit) != 0 {
					t.Errorf("%s: exit %d", daemon, p.exitCode)
				}
			}()
		} else if subject, body, ok := parseNATSRequest(command); ok {
			got = string(mustRequest(t, natstest.Connect(t, s.url), subject, body).raw)
		} else if p := s.start(command); p.waitExit(clusterLimit) != 0 {
			t.Fatalf("$ %s\nexit %d", step.command, p.exitCode)
		} else {
			got = p.out.String()
		}
		if normalize := func(s string) string { return normalizeOutput(logTime.ReplaceAllString(s, "")) }; normalize(got) != normalize(step.output) {
			t.Fatalf("$ %s\nprints\n%s\nthe page shows\n%s", step.command, got, step.output)
		}
	}
}

func codeBlocks(t *testing.T, page string) (blocks []string) {
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range javaScriptBlock.FindAllStringSubmatch(string(text), -1) {
		blocks = append(blocks, m[1])
	}
	return blocks
}

// TestJavaScriptPage runs the code of docs/javascript.md, and checks that other pages quote the examples.
func TestJavaScriptPage(t *testing.T) {
	t.Parallel()
	for page, example := range map[string]string{"../README.md": "counter.js", "../docs/javascript.md": "counter.js", "../docs/guests.md": "counter.py"} {
		if source := strings.Join(readLines(t, "../examples/counter/"+example), "\n") + "\n"; !strings.Contains(source, codeBlocks(t, page)[0]) {
			t.Errorf("%s does not quote %s", page, example)
		}
	}
	s, blocks := newShellOnUp(t), codeBlocks(t, "../docs/javascript.md")
	s.writeFile("counter.js", blocks[0])
	s.writeFile("request.json", `{"by":7}`)
	s.expect("muster function deploy counter.js && muster counter add k -f request.json", 0, `{"value":7}`)
	s.writeFile("index.js", blocks[1])
	s.writeFile("index.test.js", blocks[3])
	s.expect("muster function test", 0, "1 passed, 0 failed")
	s.writeFile("index.test.js", strings.Replace(blocks[3], "21", "22", 1))
	s.expect("muster function test", 1, `FAIL  keeps the weather: got {"now":{"celsius":22}}, want {"now":{"celsius":21}}, at index.test.js:6`)
	s.writeFile("cart.js", blocks[2])
	s.expect("muster function deploy cart.js", 0, `"version":1`)
	s.expect("muster new function typed --lang ts && muster function test typed && muster function deploy typed && muster typed add k --by 2", 0, `{"value":2}`)
}

func TestDeploy_WatchOutlastsMistakes(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := newShellOnUp(t)
	s.writeFile("index.js", `import { word } from "./word"; export default { name: "say", ops: { it: () => ({ word }) } }`)
	watch := s.start("exec muster function deploy --watch")
	await := func(text string) {
		t.Helper()
		natstest.Eventually(t, clusterLimit, "it prints "+text, func() bool { return strings.Contains(watch.out.String()+watch.err.String(), text) })
	}
	await(`index.js:1:22: Could not resolve "./word"`)
	s.writeFile("word.ts", `export const word: string = "one"`)
	await(`"version":1`)
	s.writeFile("word.ts", "\nexport const word = ")
	await("word.ts:2:")
	s.expect("muster say it k", 0, "one")
	s.writeFile("word.ts", `export const word = "two"`)
	await(`"version":2`)
	s.expect("muster say it k", 0, "two")
	if watch.signal(syscall.SIGINT); watch.waitExit(startLimit) != 0 {
		t.Errorf("exit %d", watch.exitCode)
	}
	s.expect("muster function deploy", 0, `"changed":false`)
}
