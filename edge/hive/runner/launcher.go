package runner

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/go-json-experiment/json"

	"muster/edge/internal/process"
)

// An agent's process is noted before its program begins, or a hive that dies in between would leave one that nobody knows. So it begins
// as a gate: this very program, which waits to be told what to become, and ends if it is not.

const (
	self        = "/proc/self/exe" // also when another version has taken its place
	gateName    = "muster-starts-an-agent"
	standInName = "muster-demo-agent"

	gateOrders, gateAnswers = 3, 4 // its files
)

// Neither gets to the program's main.
func init() {
	switch {
	case len(os.Args) == 1 && os.Args[0] == gateName:
		fmt.Fprint(os.NewFile(gateAnswers, "answers"), become())
		os.Exit(127)
	case len(os.Args) == 3 && os.Args[0] == standInName:
		standIn(os.Args[1], os.Args[2])
	}
}

// launch is what a gate is told.
type launch struct {
	Program string
	Args    []string
	Env     []byte // with NUL between the variables; not all are text
	Dir     string
}

// become is the gate. It returns only when the program cannot be started.
func become() error {
	open, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return err
	}
	for _, f := range open { // also what the hive has inherited, such as a lock: the agent would hold it beyond the hive's end
		if fd, _ := strconv.Atoi(f.Name()); fd >= gateOrders {
			syscall.CloseOnExec(fd)
		}
	}
	var l launch
	if err := json.UnmarshalRead(os.NewFile(gateOrders, "orders"), &l); err != nil {
		return err
	}
	if err := os.Chdir(l.Dir); err != nil {
		return err
	}
	env := strings.Split(string(l.Env), "\x00")
	for _, v := range env {
		if path, ok := strings.CutPrefix(v, "PATH="); ok {
			_ = os.Setenv("PATH", path)
		}
	}
	file, err := exec.LookPath(l.Program)
	if err != nil && !errors.Is(err, exec.ErrDot) {
		return err
	}
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP, syscall.SIGINT) // else it would ignore what the hive does, as under nohup
	return fmt.Errorf("exec %q: %w", l.Program, syscall.Exec(file, l.Args, env))
}

// spawn starts a process that prints to out. note is given it first, and says what it is to become. After an error nothing runs.
func spawn(out *os.File, bound bool, note func(process.ID) (launch, error)) error {
	var files []*os.File
	defer func() {
		for _, f := range files {
			_ = f.Close() // some are closed already
		}
	}()
	null, err1 := os.Open(os.DevNull)
	itsOrders, orders, err2 := os.Pipe()
	answers, itsAnswers, err3 := os.Pipe()
	files = append(files, null, itsOrders, orders, answers, itsAnswers)
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	pid, err := syscall.ForkExec(self, []string{gateName}, &syscall.ProcAttr{
		Env: []string{"GOMAXPROCS=1", "PATH=/usr/local/bin:/usr/bin:/bin"}, Sys: process.NewSession(bound),
		Files: []uintptr{null.Fd(), out.Fd(), out.Fd(), itsOrders.Fd(), itsAnswers.Fd()},
	})
	if err != nil {
		return err
	}
	_, _ = itsOrders.Close(), itsAnswers.Close()
	if err = pass(pid, orders, answers, note); err != nil {
		_ = syscall.Kill(pid, syscall.SIGKILL)
		process.Reap(pid)
	}
	return err
}

// pass lets a process through its gate. When the answers end without a word, the program has begun.
func pass(pid int, orders, answers *os.File, note func(process.ID) (launch, error)) error {
	gate, err := process.ReadStat(pid)
	if err != nil {
		return err
	}
	if gate.Hidden {
		return errors.New("/proc hides the hive's own program (hidepid); remove its setuid bit or file capabilities")
	}
	gate.SetTag()
	l, err := note(gate.ID)
	if err != nil {
		return err
	}
	limit := time.Now().Add(20 * time.Second) // for a program on a mount that hangs
	if err := errors.Join(orders.SetDeadline(limit), answers.SetDeadline(limit), json.MarshalWrite(orders, l), orders.Close()); err != nil {
		return err
	}
	why, err := io.ReadAll(answers)
	if len(why) > 0 {
		return errors.New(oneLine(why))
	}
	return err
}

// standIn is the agent of a demo: something to look at and to kill.
func standIn(hive, agent string) {
	_ = os.WriteFile("/proc/self/comm", []byte("demo-agent"), 0) // only for people
	if err := os.WriteFile("pid", fmt.Appendln(nil, os.Getpid()), 0o600); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	fmt.Fprintf(os.Stdout, "%s of hive %s runs as process %d\n", agent, hive, os.Getpid())
	for {
		time.Sleep(time.Hour)
	}
}
