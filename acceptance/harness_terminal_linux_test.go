package acceptance

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

// terminal runs shell commands on a pseudo-terminal, as an operator would, with muster and the nats
// CLI on the PATH.
type terminal struct {
	t   testing.TB
	dir string
	env []string
}

func newTerminal(t testing.TB, url string) *terminal {
	t.Helper()
	dir := t.TempDir()
	for name, file := range map[string]string{"nats": natsTool(t), "muster": musterBinary()} {
		if err := os.Symlink(file, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	env := append(os.Environ(), "NATS_URL="+url, "HOME="+dir, "TERM=xterm", "PATH="+dir+string(filepath.ListSeparator)+os.Getenv("PATH"))
	return &terminal{t, dir, env}
}

// run runs a shell command and confirms all of its prompts. It fails the test if the command fails
// or takes longer than startLimit.
func (o *terminal) run(command string) {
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
	watchdog := time.AfterFunc(startLimit, func() { _ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) })
	defer watchdog.Stop()
	shown := confirmPrompts(screen)
	if err := cmd.Wait(); err != nil {
		o.t.Fatalf("$ %s\n%v\n%s", command, err, tail(shown, 2000))
	}
}

// confirmPrompts enters "y" at each (y/N) prompt until the program exits, and returns the program's
// output.
func confirmPrompts(screen *os.File) string {
	var shown []byte
	cursorQueries, answered := 0, 0
	for buf := make([]byte, 4096); ; {
		n, err := screen.Read(buf)
		shown = append(shown, buf[:n]...)
		if err != nil { // the program has closed its end of the terminal
			return string(shown)
		}
		// After a prompt, the nats CLI queries the cursor position (ESC[6n). It keeps input that
		// arrives before the position report and may drop input that follows it, so send "y" first.
		for ; cursorQueries < bytes.Count(shown, []byte("\x1b[6n")); cursorQueries++ {
			if prompts := bytes.Count(shown, []byte("(y/N)")); prompts > answered {
				answered = prompts
				fmt.Fprint(screen, "y\r")
			}
			fmt.Fprint(screen, "\x1b[1;1R")
		}
	}
}
