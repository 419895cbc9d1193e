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
	"muster/runtime/natstest"
	"muster/wire"
)

// sitting is a command on a terminal.
type sitting struct {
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

// sit starts a shell's command on a terminal of so many columns.
func sit(t *testing.T, url string, columns uint16, command string) *sitting {
	t.Helper()
	screen, tty := openTerminal(t)
	defer tty.Close()
	if err := unix.IoctlSetWinsize(int(tty.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: 24, Col: columns}); err != nil {
		t.Fatal(err)
	}
	home := t.TempDir()
	if err := os.Symlink(binary(), filepath.Join(home, "muster")); err != nil {
		t.Fatal(err)
	}
	s := &sitting{t: t, cmd: exec.CommandContext(t.Context(), "sh", "-c", command), keys: screen, closed: make(chan struct{})}
	s.cmd.Env = append(os.Environ(), "NATS_URL="+url, "TERM=xterm", "HOME="+home, "PATH="+home+":"+os.Getenv("PATH"))
	s.cmd.Dir, s.cmd.Stdin, s.cmd.Stdout, s.cmd.Stderr = "..", tty, tty, tty
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if err := s.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		defer close(s.closed)
		defer screen.Close()
		_, _ = io.Copy(&s.shown, screen) // it fails when nobody has the other end
	}()
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("$ %s\n%s", command, tail(s.text(), 1000))
		}
	})
	return s
}

var colours = regexp.MustCompile("\x1b\\[[0-9;]*m|\r")

func (s *sitting) text() string { return colours.ReplaceAllString(s.shown.String(), "") }

func (s *sitting) shows(text string) *sitting {
	s.t.Helper()
	natstest.Eventually(s.t, time.Minute, text+" on the terminal", func() bool { return strings.Contains(s.text(), text) })
	return s
}

func (s *sitting) types(keys string) *sitting {
	fmt.Fprint(s.keys, keys)
	return s
}

// end waits for it, and returns what it has shown, without colours.
func (s *sitting) end() string {
	s.t.Helper()
	select {
	case <-s.closed:
	case <-time.After(time.Minute):
		s.t.Fatal("it does not end")
	}
	_ = s.cmd.Wait() // exits looks at its code
	return s.text()
}

func (s *sitting) exits(code int) string {
	s.t.Helper()
	if s.end(); s.cmd.ProcessState.ExitCode() != code {
		s.t.Fatalf("%v, want %d", s.cmd.ProcessState, code)
	}
	return s.text()
}

// withFunctions starts a NATS and a replica.
func withFunctions(t *testing.T) (url string) {
	t.Helper()
	url = natstest.Start(t).URL()
	launch(t, "serve", "--nats", url, "--http", "127.0.0.1:0").waitReady()
	return url
}

func TestCommands_ThePageAndTheQuestions(t *testing.T) {
	t.Parallel()
	url := withFunctions(t)
	at := func(command string) *sitting { return sit(t, url, 100, command) }
	for _, s := range steps(t, "../docs/commands.md") {
		if got := at(s.command).end(); got != s.output {
			t.Fatalf("the page says:\n%s", s.output)
		}
	}
	at("echo h1 h2 | muster declare create new --state up --hives @-").shows("on 2 hives").types("\n").exits(3)
	at("exec muster apply -f docs/hives").shows("Change 2 hives?").types("\x03").exits(130)
	at("muster declare view h2").exits(3)

	// While the question is open, others change the same agent of h1, and another one of h2.
	open := at("muster apply -f docs/hives").shows("Change 2 hives?")
	at("muster declare set h1 web --state offline && muster declare create h2 db --state up").exits(0)
	open.types("y\n").shows("1 changed, 1 failed").exits(4)
	at("muster declare view h1").shows("web    offline\n").exits(0)
	at("muster declare view h2").shows("web    up").exits(0)
	at("echo h1 h2 | muster declare remove --force --hives @-").shows("on 2 hives").types("y\n").exits(0)
	at("muster declare view h2").exits(3)
}

func TestCommands_AThousandHives(t *testing.T) {
	t.Parallel()
	url := withFunctions(t)
	const all = "seq -f hive-in-the-east-%04g 1001 | muster declare "
	sit(t, url, 80, all+"create web --state up --hives @- --yes --timeout 30s && "+all+"label --labels zone=b --hives @- --yes --timeout 30s").exits(0)
	names := regexp.MustCompile(`(?m)^hive-in-the-east-\d{4}\b`)
	natstest.Eventually(t, time.Minute, "all selected, beyond the first page", func() bool {
		return strings.Contains(sit(t, url, 80, "muster declare set web --state paused --select zone=b").types("n\n").end(), "on 1001 hives")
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
		s := sit(t, url, c.columns, c.command)
		text := s.exits(0)
		if n := len(names.FindAllString(text, -1)); n != 1000 || strings.Contains(s.shown.String(), "\x1b") != c.colour || !strings.Contains(text, "--after") {
			t.Errorf("%+v: %d names", c, n)
		}
		if wide := regexp.MustCompile(fmt.Sprintf(`.{%d,}`, c.columns+1)).FindString(text); wide != "" {
			t.Errorf("%+v: too wide: %s", c, wide)
		}
	}
	if text := sit(t, url, 30, "muster declare list | cat").exits(0); strings.Count(text, `{"hive":`) != 1000 || strings.Count(text, "\n") != 1 {
		t.Error("a pipe gets something else than a line of JSON")
	}

	// Nobody knows whether a hive is selected whose labels cannot be read.
	if _, err := natstest.Connect(t, url).Request("$KV."+wire.BucketLabels+".hive-in-the-east-0007", []byte("?"), time.Minute); err != nil {
		t.Fatal(err)
	}
	natstest.Eventually(t, time.Minute, "the hive to be passed over", func() bool {
		return strings.Contains(sit(t, url, 200, "muster declare set web --state paused --select zone=c --yes").end(), "CorruptRecord  not asked")
	})
	sit(t, url, 80, "muster declare view hive-in-the-east-0007").shows("web    up").exits(0)
}
