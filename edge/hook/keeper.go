package hook

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"sync"
	"syscall"
)

// The keeper is a process beside ours that holds the reading ends of what our commands print to. Whatever becomes of us, an agent that
// a command left running can go on printing: a pipe without a reader would end it. Once we have let go of an output, or died, the keeper
// reads it, to throw it away. So it costs neither disk nor memory, however much is printed and however long nobody runs a hive. The keeper
// ends when we have, and nobody is left who could print.

// keeperName is what the keeper is called, in the list of processes too: nobody should take it for a hive and end it with one.
const keeperName = "keeps-output-of-what-commands-left-running"

// The keeper is this very program, whichever that is; it never gets to its main.
func init() {
	if len(os.Args) == 1 && os.Args[0] == keeperName {
		keepAll(3)
		os.Exit(0)
	}
}

// keeper is our end of the line to the keeper, nil before there is one.
var keeper struct {
	sync.Mutex
	line *os.File
	pid  int
}

// keep gives outputs to the keeper, which reads them when what is returned is closed. Without a keeper, as where no process can be started,
// they last as long as we do.
func keep(outputs ...*os.File) io.Closer {
	held, ours, err := os.Pipe()
	if err != nil {
		return io.NopCloser(nil)
	}
	defer held.Close() //nolint:errcheck // the keeper has its own
	files := append([]*os.File{held}, outputs...)
	keeper.Lock()
	defer keeper.Unlock()
	if keeper.line != nil && give(keeper.line, files) == nil {
		return ours
	}
	if keeper.line != nil { // somebody ended it
		keeper.line.Close()                                  //nolint:errcheck // as it is
		syscall.Wait4(keeper.pid, nil, syscall.WNOHANG, nil) //nolint:errcheck // it is buried if it has ended
	}
	if keeper.line, keeper.pid, err = startKeeper(); err == nil {
		give(keeper.line, files) //nolint:errcheck // it has just begun
	}
	return ours
}

// startKeeper starts a keeper in a session of its own, so that no signal to us or to a terminal reaches it.
func startKeeper() (line *os.File, pid int, err error) {
	program := "/proc/self/exe" // also when another version has taken its place
	if _, err := os.Stat(program); err != nil {
		if program, err = os.Executable(); err != nil {
			return nil, 0, err
		}
	}
	syscall.ForkLock.RLock() // else who is started now might inherit it
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err == nil {
		syscall.CloseOnExec(pair[0])
		syscall.CloseOnExec(pair[1])
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return nil, 0, err
	}
	ours, its := os.NewFile(uintptr(pair[0]), "keeper"), os.NewFile(uintptr(pair[1]), "keeper")
	defer its.Close() //nolint:errcheck // it has its own
	cmd := exec.Cmd{
		Path: program, Args: []string{keeperName}, Dir: "/", Env: []string{"GOMAXPROCS=1"},
		ExtraFiles: []*os.File{its}, SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}
	if err := cmd.Start(); err != nil {
		return nil, 0, errors.Join(err, ours.Close())
	}
	return ours, cmd.Process.Pid, cmd.Process.Release()
}

// give sends files over a line.
func give(line *os.File, files []*os.File) error {
	fds := make([]int, len(files))
	for i, f := range files {
		c, err := f.SyscallConn() // its Fd would have it block
		if err == nil {
			err = c.Control(func(fd uintptr) { fds[i] = int(fd) })
		}
		if err != nil {
			return err
		}
	}
	return syscall.Sendmsg(int(line.Fd()), []byte{0}, syscall.UnixRights(fds...), nil, syscall.MSG_DONTWAIT)
}

// keepAll is the keeper.
func keepAll(line int) {
	os.WriteFile("/proc/self/comm", []byte(keeperName), 0) //nolint:errcheck // only for people
	var work sync.WaitGroup
	for {
		files, err := take(line)
		if err != nil {
			break
		}
		if len(files) == 0 {
			continue
		}
		work.Go(func() {
			discard(files[0])
			for _, f := range files[1:] {
				work.Go(func() { discard(f) })
			}
		})
	}
	work.Wait()
}

func discard(f *os.File) {
	_, _ = io.Copy(io.Discard, f)
	_ = f.Close()
}

// take receives files from a line.
func take(line int) ([]*os.File, error) {
	space := make([]byte, syscall.CmsgSpace(3*4))
	n, space0, _, _, err := syscall.Recvmsg(line, make([]byte, 1), space, 0)
	switch {
	case errors.Is(err, syscall.EINTR):
		return nil, nil
	case err != nil:
		return nil, err
	case n == 0:
		return nil, io.EOF
	}
	messages, _ := syscall.ParseSocketControlMessage(space[:space0])
	var files []*os.File
	for _, m := range messages {
		fds, _ := syscall.ParseUnixRights(&m)
		for _, fd := range fds {
			files = append(files, os.NewFile(uintptr(fd), "output"))
		}
	}
	return files, nil
}
