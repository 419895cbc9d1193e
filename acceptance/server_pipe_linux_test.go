package acceptance

import (
	"io"
	"os"
	"strings"
	"syscall"
	"testing"

	"muster/internal/testing/tier"
)

// launchWith is like launch, with the given standard input and, unless it is nil, standard output.
func (c *serverCluster) launchWith(in io.Reader, out io.Writer, args ...string) *program {
	c.t.Helper()
	p := newProgram(c.t, args...)
	if p.cmd.Stdin = in; out != nil {
		p.cmd.Stdout = out
	}
	p.start()
	return p
}

func TestServer_BackupThroughPipes(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startServerCluster(t, 1)
	createAgent(t, c.connect(c.admin(0)), "h1", "db", "")
	toOutput := []string{"backup", "-", "--context", c.admin(0)}
	p := c.run(toOutput...)
	if p.exitCode != 0 || !strings.Contains(p.err.String(), "wrote the backup") {
		t.Fatalf("exit %d: %s", p.exitCode, p.err)
	}
	backup := p.out.String()

	unread, pipe, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer pipe.Close()
	unread.Close()
	if code := c.launchWith(nil, pipe, toOutput...).waitExit(startLimit); code == 0 {
		t.Error("a backup into a closed pipe succeeds")
	}
	terminal, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer terminal.Close()
	c.stop(0, syscall.SIGTERM)
	c.refused(5, "", toOutput...)

	second := newServerCluster(t, 1, 0)
	second.hosts, second.secret = c.hosts, c.store(0)+"/secret"
	fromInput := second.nodeArgs(0, "--restore", "-")
	for cause, p := range map[string]*program{
		"output is a terminal": c.launchWith(nil, terminal, toOutput...),
		"it is a terminal":     second.launchWith(terminal, nil, fromInput...),
		"truncated or damaged": second.launchWith(strings.NewReader(backup[:len(backup)-1]), nil, fromInput...),
		"not a backup":         second.launchWith(strings.NewReader(""), nil, fromInput...),
	} {
		if code := p.waitExit(startLimit); code != 2 || !strings.Contains(p.err.String(), cause) {
			t.Errorf("exit %d, want 2 and %q: %s", code, cause, p.err)
		}
	}
	if left, err := os.ReadDir(second.dir); len(left) > 0 || err != nil {
		t.Errorf("a refused restore left %v: %v", left, err)
	}

	fifo := c.path("fifo")
	if err := syscall.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	second.start(0, "--restore", fifo)
	stalled, err := os.OpenFile(fifo, os.O_WRONLY, 0) // returns once the node reads
	if err != nil {
		t.Fatal(err)
	}
	second.stop(0, syscall.SIGTERM)
	stalled.Close()
	second.start(0, "--restore", fifo)
	c.writeFile("fifo", backup)
	second.waitReady()
	if view := second.asAdmin("declare", "view", "h1"); !strings.Contains(view, `"db"`) {
		t.Errorf("the declaration: %s", view)
	}
}
