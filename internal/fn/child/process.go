package child

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/go-json-experiment/json"

	"muster/internal/fn/budget/fair"
	"muster/internal/fn/protocol"
	"muster/wire"
)

// process is one running guest. Only one goroutine at a time may call ask.
type process struct {
	cmd     *exec.Cmd
	in, out *os.File
	lines   *bufio.Scanner
	seq     uint64

	description protocol.Reply

	isSandboxed bool
	ended       chan struct{} // is closed once the process has been reaped
	begun       chan struct{} // signals a new phase
	phase       atomic.Pointer[phase]
	logged      atomic.Int64 // bytes of standard error in this phase
	baseline    atomic.Int64 // the resident set once the module was compiled
	violated    atomic.Pointer[violation]
}

// start starts a process, which is killed when ctx ends.
func start(ctx context.Context, cmd *exec.Cmd, c Config) (_ *process, err error) {
	p := &process{cmd: cmd, isSandboxed: c.Sandboxed, ended: make(chan struct{}), begun: make(chan struct{}, 1)}
	in, toGuest, errIn := os.Pipe()
	fromGuest, out, errOut := os.Pipe()
	p.in, p.out, p.lines = toGuest, fromGuest, bufio.NewScanner(fromGuest)
	p.lines.Buffer(nil, protocol.MaxLine)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = in, out, countingWriter{p, c.Log()}
	// Its own group keeps a terminal's Ctrl-C from the guest, so that the replica can finish its requests.
	cmd.SysProcAttr, cmd.WaitDelay = processAttributes(), time.Second
	p.phase.Store(&phase{})
	if err = cmp.Or(errIn, errOut); err == nil {
		err = cmd.Start()
	}
	_, _ = in.Close(), out.Close() // the guest has its own copies
	if err != nil {
		_, _ = toGuest.Close(), fromGuest.Close()
		return nil, err
	}
	if c.Sandboxed {
		setNiceness(cmd.Process.Pid, fair.StartNiceness)
		offerToOOMKiller(cmd.Process.Pid)
	}
	go func() {
		defer close(p.ended)
		defer context.AfterFunc(ctx, func() { p.signalGroup(syscall.SIGKILL) })()
		_ = cmd.Wait() // see describeEnd
		// A descendant may hold the pipes open.
		_, _ = p.out.SetReadDeadline(time.Now().Add(time.Second)), p.in.SetWriteDeadline(time.Now())
	}()
	return p, nil
}

func (p *process) hasEnded() bool {
	select {
	case <-p.ended:
		return true
	default:
		return p.violation() != nil
	}
}

func (p *process) violation() *violation { return p.violated.Load() }

// kill ends the process and its group, and waits for it.
func (p *process) kill() {
	p.signalGroup(syscall.SIGKILL)
	<-p.ended
	_, _ = p.in.Close(), p.out.Close()
}

func (p *process) signalGroup(s syscall.Signal) {
	select {
	case <-p.ended: // its id may have been reused
	default:
		_ = syscall.Kill(-p.cmd.Process.Pid, s) // fails if it has just ended
	}
}

// Ready begins the line that a sandbox prints before any of its module's code runs. The rest of the line
// names the kernel's protections that it lacks.
const Ready = "ready:"

// awaitSandbox waits for that line, and returns its rest. After an error, the process is unusable.
func (p *process) awaitSandbox() (unconfined string, _ *wire.Error) {
	if !p.isSandboxed {
		return "", nil
	}

	p.begin(compiling)
	p.lines.Scan()
	unconfined, isReady := strings.CutPrefix(p.lines.Text(), Ready)
	if !isReady {
		var reply protocol.Reply
		_ = json.Unmarshal(p.lines.Bytes(), &reply) // it may be the reason
		return "", p.failure("the compiler", reply.Fatal, "")
	}
	p.baseline.Store(usageOf(p.cmd.Process.Pid).resident)

	return unconfined, nil
}

// describe waits until the guest has started. After an error, the process is unusable.
func (p *process) describe() (failure *wire.Error) {
	p.description, failure = p.ask(protocol.Request{Type: protocol.TypeDescribe})
	return failure
}

// ask returns the reply to a request. After an error, the process is unusable.
func (p *process) ask(request protocol.Request) (reply protocol.Reply, _ *wire.Error) {
	p.seq++
	request.Seq = p.seq
	line, err := json.Marshal(&request)
	if err != nil {
		return reply, wire.Errorf(wire.Internal, "the request for %s cannot be encoded", request.Subject()).Because(err)
	}
	switch {
	case !p.isSandboxed:
		p.begin(unlimited)
	case p.seq == 1:
		p.begin(starting)
	default:
		p.begin(handling)
	}
	defer func() { p.phase.Load().isOver.Store(true) }()
	_, _ = p.in.Write(append(line, '\n')) // if the guest has ended, its last line may say why
	var broken string
	switch ok := p.lines.Scan(); {
	case errors.Is(p.lines.Err(), bufio.ErrTooLong):
		broken = fmt.Sprintf("a line of its output has more than %d bytes", protocol.MaxLine)
	case !ok:
	case json.Unmarshal(p.lines.Bytes(), &reply) != nil:
		reply, broken = protocol.Reply{}, "a line of its output is not a reply; print to standard error instead"
	case reply.Fatal != nil:
	case reply.Seq != request.Seq:
		broken = "its reply does not have the seq of the request"
	case p.violation() == nil:
		return reply, nil
	}
	return protocol.Reply{}, p.failure(request.Subject(), reply.Fatal, broken)
}

// failure describes why who, a part of the guest, has given no reply. fatal may be nil.
func (p *process) failure(who string, fatal *protocol.Error, broken string) *wire.Error {
	v := p.violation()
	switch {
	case v != nil:
	case broken != "":
		v = &violation{code: wire.Internal, text: "broke the protocol: " + broken}
	case fatal != nil:
		v = &violation{code: wire.Internal, text: printable(fatal.Message)}
	default:
		v = p.describeEnd()
	}
	text := who + " " + v.text
	if fatal != nil && fatal.At != "" {
		text += ", at " + printable(fatal.At)
	}
	return wire.Errorf(v.code, "%s", text).Because(errors.New(text))
}

func printable(text string) string {
	return strings.ToValidUTF8(wire.OneLine(text[:min(len(text), 300)]), "")
}

// describeEnd explains why the guest's output has ended.
func (p *process) describeEnd() *violation {
	select {
	case <-p.ended:
	case <-time.After(2 * time.Second):
		return &violation{code: wire.Internal, text: "broke the protocol: it closed its output"}
	}
	if status, _ := p.cmd.ProcessState.Sys().(syscall.WaitStatus); status.Signal() == syscall.SIGKILL || status.Signal() == syscall.SIGTERM {
		return &violation{code: wire.Unavailable, text: "was killed by another process, or by the kernel for lack of memory"}
	}
	return &violation{code: wire.Internal, text: fmt.Sprintf("ended its process (%s); its log may say why", p.cmd.ProcessState)}
}

// countingWriter enforces the limit on a guest's standard error.
type countingWriter struct {
	*process
	to io.Writer
}

func (w countingWriter) Write(data []byte) (int, error) {
	if w.isSandboxed && w.logged.Add(int64(len(data))) > maxLogged {
		w.stop(&violation{code: wire.Internal, text: fmt.Sprintf("printed more than %d MiB", maxLogged>>20)})
	} else {
		_, _ = w.to.Write(data) // a log that fails must not block the guest
	}
	return len(data), nil
}
