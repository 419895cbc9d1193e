//go:build faults

package acceptance

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// terminal is where an operator types commands of muster and of the nats tool.
type terminal struct {
	t   testing.TB
	dir string
	env []string
}

func newTerminal(t testing.TB, url string) *terminal {
	t.Helper()
	dir := t.TempDir()
	find := exec.Command("go", "tool", "-modfile=tools/go.mod", "-n", "nats")
	find.Dir = ".."
	tool, err := find.Output()
	if err != nil {
		t.Fatalf("build the nats tool: %v", err)
	}
	for name, file := range map[string]string{"nats": strings.TrimSpace(string(tool)), "muster": binary()} {
		if err := os.Symlink(file, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	env := append(os.Environ(), "NATS_URL="+url, "HOME="+dir, "TERM=xterm", "PATH="+dir+string(filepath.ListSeparator)+os.Getenv("PATH"))
	return &terminal{t, dir, env}
}

// types runs a command as it stands, and says yes to what it asks.
func (o *terminal) types(command string) {
	o.t.Helper()
	screen, keyboard := openTerminal(o.t)
	defer screen.Close()
	cmd := exec.Command("sh", "-c", command)
	cmd.Dir, cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr = o.dir, o.env, keyboard, keyboard, keyboard
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	err := cmd.Start()
	keyboard.Close()
	if err != nil {
		o.t.Fatal(err)
	}
	hangs := time.AfterFunc(startLimit, func() { _ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) })
	defer hangs.Stop()
	shown := confirm(screen)
	if err := cmd.Wait(); err != nil {
		o.t.Fatalf("$ %s\n%v\n%s", command, err, tail(shown, 2000))
	}
}

// confirm says yes to each question, until the program has ended, and returns what was shown.
func confirm(screen *os.File) string {
	var shown []byte
	located, answered := 0, 0
	for part := make([]byte, 4096); ; {
		n, err := screen.Read(part)
		shown = append(shown, part[:n]...)
		if err != nil { // nobody has the other end
			return string(shown)
		}
		// Behind a question the tool asks where the cursor is. It keeps keys that come before the reply, and may drop those behind it.
		for ; located < bytes.Count(shown, []byte("\x1b[6n")); located++ {
			if asked := bytes.Count(shown, []byte("(y/N)")); asked > answered {
				answered = asked
				fmt.Fprint(screen, "y\r")
			}
			fmt.Fprint(screen, "\x1b[1;1R")
		}
	}
}
