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

	"muster/edge/hive/internal/lines"
	"muster/edge/internal/process"
)

// This file starts the process of an agent in two steps. The pid must be saved to disk before the
// agent's program runs, or a crash of the hive in between would leave an untracked process. So the
// runner first starts a launcher: a second instance of the current executable. The runner saves the
// launcher's pid and then sends it a launchSpec through a pipe. The launcher executes the program
// under the same pid, or exits if the pipe closes without a spec.

const (
	selfExe = "/proc/self/exe" // works even if an upgrade has replaced the file

	// These values of argv[0] select a helper mode in init.
	launcherName  = "muster-starts-an-agent"
	demoAgentName = "muster-demo-agent"

	specFD, errorFD = 3, 4 // the launcher reads its spec from specFD, and writes any error to errorFD

	defaultPath   = "/usr/local/bin:/usr/bin:/bin" // for an agent without PATH
	launchTimeout = 20 * time.Second               // the program may be on a hung mount
)

// init runs the launcher or the demo agent if this process was started as one. Neither reaches
// main.
func init() {
	switch {
	case len(os.Args) == 1 && os.Args[0] == launcherName:
		fmt.Fprint(os.NewFile(errorFD, "error"), runLauncher())
		os.Exit(127)
	case len(os.Args) == 3 && os.Args[0] == demoAgentName:
		runDemoAgent(os.Args[1], os.Args[2])
	}
}

// launchSpec describes the program that a launcher executes.
type launchSpec struct {
	Program string
	Args    []string
	Env     []byte // NUL-separated; bytes, because values need not be valid UTF-8
	Dir     string
}

// runLauncher is the launcher's main function. It returns only if the program cannot be executed.
func runLauncher() error {
	fds, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return err
	}
	// Close all extra descriptors on exec. They may include some that the runner's process
	// inherited, such as a lock, which the agent would otherwise keep holding after that process
	// has exited.
	for _, f := range fds {
		if fd, _ := strconv.Atoi(f.Name()); fd >= specFD {
			syscall.CloseOnExec(fd)
		}
	}
	var spec launchSpec
	if err := json.UnmarshalRead(os.NewFile(specFD, "spec"), &spec); err != nil {
		return err
	}
	if err := os.Chdir(spec.Dir); err != nil {
		return err
	}
	env := strings.Split(string(spec.Env), "\x00")
	_ = os.Setenv("PATH", searchPath(env)) // for LookPath
	file, err := exec.LookPath(spec.Program)
	if err != nil && !errors.Is(err, exec.ErrDot) {
		return err
	}
	// Install handlers so that the agent starts with the default actions for these signals. Ignored
	// signals stay ignored across exec, for example under nohup, whereas handled signals are reset.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP, syscall.SIGINT)
	return fmt.Errorf("exec %q: %w", spec.Program, syscall.Exec(file, spec.Args, env))
}

// spawn starts a launcher in a new session, with stdout and stderr redirected to out. It calls
// prepare with the launcher's ID (a pid made unique against reuse), and the launcher then executes
// the program that prepare returns. If dieWithParent is true, the new process gets SIGKILL when the
// calling process exits. If spawn returns an error, it has killed the new process.
func spawn(out *os.File, dieWithParent bool, prepare func(process.ID) (launchSpec, error)) error {
	null, err1 := os.Open(os.DevNull)
	specRead, specWrite, err2 := os.Pipe()
	errorRead, errorWrite, err3 := os.Pipe()
	for _, f := range []*os.File{null, specRead, specWrite, errorRead, errorWrite} {
		defer f.Close() //nolint:errcheck // it may be nil or already closed
	}
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	pid, err := syscall.ForkExec(selfExe, []string{launcherName}, &syscall.ProcAttr{
		Env: []string{"GOMAXPROCS=1"}, Sys: process.NewSession(dieWithParent),
		Files: []uintptr{null.Fd(), out.Fd(), out.Fd(), specRead.Fd(), errorWrite.Fd()},
	})
	if err != nil {
		return err
	}
	_, _ = specRead.Close(), errorWrite.Close()
	if err = instructLauncher(pid, specWrite, errorRead, prepare); err != nil {
		_ = syscall.Kill(pid, syscall.SIGKILL)
		process.Reap(pid)
	}
	return err
}

// instructLauncher calls prepare, sends the resulting spec to the launcher, and waits until the
// launcher has executed the program or failed. A successful exec closes the error pipe without a
// message.
func instructLauncher(pid int, specWrite, errorRead *os.File, prepare func(process.ID) (launchSpec, error)) error {
	launcher, err := process.ReadStat(pid)
	if err != nil {
		return err
	}
	if launcher.Hidden {
		return errors.New("/proc hides the hive's own program (hidepid); remove its setuid bit or file capabilities")
	}
	launcher.SetTag() // sets an rlimit that descendants inherit, and by which the runner recognizes them
	spec, err := prepare(launcher.ID)
	if err != nil {
		return err
	}
	deadline := time.Now().Add(launchTimeout)
	if err := errors.Join(specWrite.SetDeadline(deadline), errorRead.SetDeadline(deadline), json.MarshalWrite(specWrite, spec), specWrite.Close()); err != nil {
		return err
	}
	message, err := io.ReadAll(errorRead)
	if len(message) > 0 {
		return errors.New(lines.One(message))
	}
	return err
}

// runDemoAgent is the main function of the placeholder that runs as an agent in demo mode. It only
// sleeps, so that users have a process to inspect and kill.
func runDemoAgent(hive, agent string) {
	_ = os.WriteFile("/proc/self/comm", []byte("demo-agent"), 0) // the name that ps shows
	if err := os.WriteFile("pid", fmt.Appendln(nil, os.Getpid()), 0o600); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	fmt.Fprintf(os.Stdout, "%s of hive %s runs as process %d\n", agent, hive, os.Getpid())
	for {
		time.Sleep(time.Hour)
	}
}
