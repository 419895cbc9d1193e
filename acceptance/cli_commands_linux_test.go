package acceptance

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/muster/cli/clitest"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// terminalSession is a command that runs on a pseudo-terminal.
type terminalSession struct {
	t      *testing.T
	cmd    *exec.Cmd
	keys   *os.File
	shown  clitest.Output
	closed chan struct{}
}

// openTerminal opens a pseudo-terminal, and returns the user's end and the program's end.
func openTerminal(t testing.TB) (screen, program *os.File) {
	t.Helper()
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	fd := int(screen.Fd())
	n, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0)
	}
	if err == nil {
		program, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", n), os.O_RDWR|syscall.O_NOCTTY, 0)
	}
	if err != nil {
		screen.Close()
		t.Fatalf("open a terminal: %v", err)
	}
	return screen, program
}

// startTerminalSession starts a shell command on a terminal of the given width.
func startTerminalSession(t *testing.T, url string, columns uint16, command string) *terminalSession {
	t.Helper()
	screen, tty := openTerminal(t)
	defer tty.Close()
	if err := unix.IoctlSetWinsize(int(tty.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: 24, Col: columns}); err != nil {
		t.Fatal(err)
	}
	home := t.TempDir()
	if err := os.Symlink(musterBinary(), filepath.Join(home, "muster")); err != nil {
		t.Fatal(err)
	}
	s := &terminalSession{t: t, cmd: exec.CommandContext(t.Context(), "sh", "-c", command), keys: screen, closed: make(chan struct{})}
	s.cmd.Env = append(os.Environ(), "NATS_URL="+url, "TERM=xterm", "HOME="+home, "PATH="+home+":"+os.Getenv("PATH"))
	s.cmd.Dir, s.cmd.Stdin, s.cmd.Stdout, s.cmd.Stderr = "..", tty, tty, tty
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if err := s.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		defer close(s.closed)
		defer screen.Close()
		_, _ = io.Copy(&s.shown, screen) // fails once the program's end is closed
	}()
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("$ %s\n%s", command, tail(s.text(), 1000))
		}
	})
	return s
}

var colours = regexp.MustCompile("\x1b\\[[0-9;]*m|\r")

func (s *terminalSession) text() string { return colours.ReplaceAllString(s.shown.String(), "") }

func (s *terminalSession) waitOutput(text string) *terminalSession {
	s.t.Helper()
	natstest.Eventually(s.t, time.Minute, text+" on the terminal", func() bool { return strings.Contains(s.text(), text) })
	return s
}

func (s *terminalSession) sendKeys(keys string) *terminalSession {
	fmt.Fprint(s.keys, keys)
	return s
}

// wait waits for the command to exit and returns its output without colours.
func (s *terminalSession) wait() string {
	s.t.Helper()
	select {
	case <-s.closed:
	case <-time.After(time.Minute):
		s.t.Fatal("the command did not exit")
	}
	_ = s.cmd.Wait() // waitExitCode checks the exit code
	return s.text()
}

func (s *terminalSession) waitExitCode(code int) string {
	s.t.Helper()
	if s.wait(); s.cmd.ProcessState.ExitCode() != code {
		s.t.Fatalf("%v, want %d", s.cmd.ProcessState, code)
	}
	return s.text()
}

// startServerAndReplica starts a NATS server and a replica, and returns the server's URL.
func startServerAndReplica(t *testing.T) (url string) {
	t.Helper()
	url = natstest.Start(t).URL()
	launch(t, "serve", "--nats", url, "--http", "127.0.0.1:0").waitReady()
	return url
}

func TestCommands_ManualPageAndPrompts(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	url := startServerAndReplica(t)
	at := func(command string) *terminalSession { return startTerminalSession(t, url, 100, command) }
	for _, s := range readDocCommands(t, "../docs/commands.md") {
		if got := at(s.command).wait(); got != s.output {
			t.Fatalf("the page shows:\n%s", s.output)
		}
	}
	at("echo h1 h2 | muster declare create new --state up --hives @-").waitOutput("on 2 hives").sendKeys("\n").waitExitCode(3)
	at("exec muster apply -f docs/hives").waitOutput("Change 2 hives?").sendKeys("\x03").waitExitCode(130)
	at("muster declare view h2").waitExitCode(3)

	// While the prompt is open, other users change the same agent of h1, and another agent of h2.
	open := at("muster apply -f docs/hives").waitOutput("Change 2 hives?")
	at("muster declare set h1 web --state offline && muster declare create h2 db --state up").waitExitCode(0)
	open.sendKeys("y\n").waitOutput("1 changed, 1 failed").waitExitCode(4)
	at("muster declare view h1").waitOutput("web    offline\n").waitExitCode(0)
	at("muster declare view h2").waitOutput("web    up").waitExitCode(0)
	at("echo h1 h2 | muster declare remove --force --hives @-").waitOutput("on 2 hives").sendKeys("y\n").waitExitCode(0)
	at("muster declare view h2").waitExitCode(3)
}

func TestCommands_AThousandHives(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	url := startServerAndReplica(t)
	const all = "seq -f hive-in-the-east-%04g 1001 | muster declare "
	startTerminalSession(t, url, 80, all+"create web --state up --hives @- --yes --timeout 30s && "+all+"label --labels zone=b --hives @- --yes --timeout 30s").waitExitCode(0)
	names := regexp.MustCompile(`(?m)^hive-in-the-east-\d{4}\b`)
	natstest.Eventually(t, time.Minute, "all selected, beyond the first page", func() bool {
		return strings.Contains(startTerminalSession(t, url, 80, "muster declare set web --state paused --select zone=b").sendKeys("n\n").wait(), "on 1001 hives")
	})
	for _, c := range []struct {
		columns uint16
		command string
		colour  bool
	}{
		{80, "muster declare fleet --limit 1000", true},
		{30, "muster declare fleet --limit 1000", true},
		{30, "NO_COLOR=1 muster declare fleet --limit 1000", false},
		{200, "muster declare fleet --limit 1000 -o table | cat", false},
	} {
		s := startTerminalSession(t, url, c.columns, c.command)
		text := s.waitExitCode(0)
		if n := len(names.FindAllString(text, -1)); n != 1000 || strings.Contains(s.shown.String(), "\x1b") != c.colour || !strings.Contains(text, "--after") {
			t.Errorf("%+v: %d names", c, n)
		}
		if wide := regexp.MustCompile(fmt.Sprintf(`.{%d,}`, c.columns+1)).FindString(text); wide != "" {
			t.Errorf("%+v: too wide: %s", c, wide)
		}
	}
	if text := startTerminalSession(t, url, 30, "muster declare list | cat").waitExitCode(0); strings.Count(text, `{"hive":`) != 1000 || strings.Count(text, "\n") != 1 {
		t.Error("the output to a pipe is not one line of JSON")
	}

	// A selector cannot be evaluated for a hive whose labels are unreadable.
	if _, err := natstest.Connect(t, url).Request("$KV."+wire.BucketLabels+".hive-in-the-east-0007", []byte("?"), time.Minute); err != nil {
		t.Fatal(err)
	}
	natstest.Eventually(t, time.Minute, "the hive to be skipped", func() bool {
		return strings.Contains(startTerminalSession(t, url, 200, "muster declare set web --state paused --select zone=c --yes").wait(), "CorruptRecord  skipped")
	})
	startTerminalSession(t, url, 80, "muster declare view hive-in-the-east-0007").waitOutput("web    up").waitExitCode(0)
}
