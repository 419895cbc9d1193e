package hook

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"sync"
	"syscall"
)

// The drainer is a helper process that holds a copy of the read end of the output pipes of every
// shell command that this package runs. Without it, a background process left by a command would
// die of SIGPIPE once the caller (the Muster process that ran the command) exits. When the caller
// releases a command's pipes, or dies, the drainer starts to read and discard their contents, so
// the output uses neither disk nor memory. The drainer exits when the caller has exited and no
// process can write to any of the pipes.

// drainerName is the drainer's argv[0]. It does not contain "muster", so that an operator who kills
// Muster by name does not kill the drainer too.
const drainerName = "keeps-output-of-what-commands-left-running"

// init turns this process into the drainer if it was started as one. The drainer is a second
// instance of the current executable, and never reaches main.
func init() {
	if len(os.Args) == 1 && os.Args[0] == drainerName {
		runDrainer(3) // the socket is the first of cmd.ExtraFiles
		os.Exit(0)
	}
}

// drainer is the caller's connection to the drainer process.
var drainer struct {
	sync.Mutex
	socket *os.File // nil until a drainer has been started
	pid    int
}

// shareWithDrainer sends the read ends of output pipes to the drainer, starting it if necessary.
// The drainer does not read them until they are released, which happens when the returned Closer is
// closed or this process exits. Errors are ignored: without a drainer, the pipes work for as long
// as this process lives.
func shareWithDrainer(outputs ...*os.File) io.Closer {
	releaseRead, releaseWrite, err := os.Pipe() // EOF on this pipe is the drainer's signal to start reading
	if err != nil {
		return io.NopCloser(nil)
	}
	defer releaseRead.Close() //nolint:errcheck // the drainer has its own copy
	files := append([]*os.File{releaseRead}, outputs...)
	drainer.Lock()
	defer drainer.Unlock()
	if drainer.socket != nil && sendFiles(drainer.socket, files) == nil {
		return releaseWrite
	}
	if drainer.socket != nil { // the send failed, probably because the drainer was killed; start a new one
		drainer.socket.Close()                                //nolint:errcheck // the socket is already broken
		syscall.Wait4(drainer.pid, nil, syscall.WNOHANG, nil) //nolint:errcheck // reaping is best effort
	}
	if drainer.socket, drainer.pid, err = startDrainer(); err == nil {
		sendFiles(drainer.socket, files) //nolint:errcheck // the pipes also work without a drainer
	}
	return releaseWrite
}

// startDrainer starts the drainer in a new session, so that signals to the caller's process group
// or terminal do not reach it. It returns the caller's end of a socket pair.
func startDrainer() (socket *os.File, pid int, err error) {
	program := "/proc/self/exe" // works even if an upgrade has replaced the file
	if _, err := os.Stat(program); err != nil {
		if program, err = os.Executable(); err != nil {
			return nil, 0, err
		}
	}
	syscall.ForkLock.RLock() // keep a concurrent fork from inheriting the sockets
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err == nil {
		syscall.CloseOnExec(pair[0])
		syscall.CloseOnExec(pair[1])
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return nil, 0, err
	}
	ours, theirs := os.NewFile(uintptr(pair[0]), "drainer"), os.NewFile(uintptr(pair[1]), "drainer")
	defer theirs.Close() //nolint:errcheck // the drainer has its own copy
	cmd := exec.Cmd{
		Path: program, Args: []string{drainerName}, Dir: "/", Env: []string{"GOMAXPROCS=1"},
		ExtraFiles: []*os.File{theirs}, SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}
	if err := cmd.Start(); err != nil {
		return nil, 0, errors.Join(err, ours.Close())
	}
	pid = cmd.Process.Pid // Release resets it to -1
	return ours, pid, cmd.Process.Release()
}

// sendFiles passes file descriptors over a Unix socket without blocking.
func sendFiles(socket *os.File, files []*os.File) error {
	fds := make([]int, len(files))
	for i, f := range files {
		c, err := f.SyscallConn() // f.Fd would switch the pipe to blocking mode
		if err == nil {
			err = c.Control(func(fd uintptr) { fds[i] = int(fd) })
		}
		if err != nil {
			return err
		}
	}
	return syscall.Sendmsg(int(socket.Fd()), []byte{0}, syscall.UnixRights(fds...), nil, syscall.MSG_DONTWAIT)
}

// runDrainer is the drainer's main function. Each message on the socket carries a release pipe,
// whose EOF is the signal to start reading, followed by the output pipes of one command.
func runDrainer(socket int) {
	os.WriteFile("/proc/self/comm", []byte(drainerName), 0) //nolint:errcheck // only affects the name that ps shows
	var copies sync.WaitGroup
	for {
		files, err := receiveFiles(socket)
		if err != nil {
			break
		}
		if len(files) == 0 {
			continue
		}
		copies.Go(func() {
			discard(files[0]) // blocks until the caller releases the output pipes
			for _, f := range files[1:] {
				copies.Go(func() { discard(f) })
			}
		})
	}
	copies.Wait()
}

// discard reads f until EOF and closes it.
func discard(f *os.File) {
	_, _ = io.Copy(io.Discard, f)
	_ = f.Close()
}

// receiveFiles receives one message from sendFiles. It returns no files and no error if the call
// was interrupted or the message was malformed, and io.EOF once the sender has exited.
func receiveFiles(socket int) ([]*os.File, error) {
	oob := make([]byte, syscall.CmsgSpace(3*4)) // release pipe, stdout and stderr; four bytes each
	n, oobLen, _, _, err := syscall.Recvmsg(socket, make([]byte, 1), oob, 0)
	switch {
	case errors.Is(err, syscall.EINTR):
		return nil, nil
	case err != nil:
		return nil, err
	case n == 0:
		return nil, io.EOF
	}
	messages, _ := syscall.ParseSocketControlMessage(oob[:oobLen])
	var files []*os.File
	for _, m := range messages {
		fds, _ := syscall.ParseUnixRights(&m)
		for _, fd := range fds {
			files = append(files, os.NewFile(uintptr(fd), "output"))
		}
	}
	return files, nil
}
