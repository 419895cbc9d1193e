// Package sandbox is the child process in which a module runs. [Command] starts it from the running
// executable, so every program that imports this package can host functions.
//
// A module is a WASI program, which wazero runs, or a bundle of JavaScript. It gets the standard streams, a
// clock and random numbers, and no file, variable or socket. On Linux, the kernel enforces that too.
package sandbox

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime/debug"
	"strings"
	"syscall"

	"github.com/go-json-experiment/json"

	"muster/internal/fn/child"
	"muster/internal/fn/protocol"
	"muster/internal/fn/script"
)

// MaxModule limits the size of a module in bytes.
const MaxModule = 64 << 20

// programName selects the sandbox instead of the program's main function.
const programName = "muster-guest"

// Command returns the command that runs a module. cacheDir keeps the machine code of a WASI module. If it
// is "", the module is interpreted, which starts sooner and runs far more slowly.
func Command(module, cacheDir string) (*exec.Cmd, error) {
	self := "/proc/self/exe" // it stays valid when an upgrade replaces the file
	if _, err := os.Stat(self); err != nil {
		if self, err = os.Executable(); err != nil {
			return nil, err
		}
	}
	// One thread runs the guest, and the other takes the interrupt. More would only multiply the CPU time of
	// the garbage collector.
	return &exec.Cmd{Path: self, Args: []string{programName, module, cacheDir}, Env: []string{"GOMAXPROCS=2", "TZ=UTC"}}, nil
}

func init() {
	if len(os.Args) != 3 || os.Args[0] != programName {
		return
	}
	// systemd signals all processes of the node, which needs its guests to finish the requests in flight.
	signal.Ignore(syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP)
	go func() { // the goroutine of init is tied to its thread, which makes each wake-up costly
		if err := run(os.Args[1], os.Args[2]); err != nil {
			fail(err)
		}
		os.Exit(0)
	}()
	select {}
}

// fail writes the guest's last line, and exits.
func fail(err error) {
	reason := protocol.Error{Message: err.Error()}
	if failure, ok := errors.AsType[*script.Failure](err); ok {
		reason = protocol.Error(*failure)
	}
	line, _ := json.Marshal(protocol.Reply{Fatal: &reason}) // without it, the exit still fails the request
	fmt.Fprintf(os.Stdout, "%s\n", line)
	os.Exit(1)
}

// IsWASM reports whether a module begins as WebAssembly does.
func IsWASM(module []byte) bool { return bytes.HasPrefix(module, []byte("\x00asm")) }

func run(path, cacheDir string) error {
	module, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("cannot read the module: %w", err)
	} else if IsWASM(module) {
		return runWASI(module, cacheDir)
	}
	return runScript(string(module))
}

// mechanisms each restrict all threads of the process for good.
var mechanisms = []struct {
	name  string
	apply func() error
}{{"Landlock", applyLandlock}, {"seccomp", applySeccomp}}

// enter confines the process, and tells the parent that the module's own code runs from now on.
func enter() {
	var lacking []string
	for _, m := range mechanisms {
		if err := m.apply(); err != nil {
			lacking = append(lacking, fmt.Sprintf("%s (%v)", m.name, err))
		}
	}

	fmt.Fprintln(os.Stdout, child.Ready+strings.Join(lacking, " and "))
}

func runScript(bundle string) error {
	debug.SetMaxStack(child.MaxMemory)
	debug.SetGCPercent(400)
	debug.SetMemoryLimit(child.MaxMemory) // garbage must not count against the guest
	interrupts := make(chan os.Signal, 1)
	signal.Notify(interrupts, child.Interrupt)
	s, err := script.Open(bundle, os.Stderr, func(s *script.Script) {
		go func() {
			<-interrupts
			s.Interrupt()
		}()
		enter()
	})
	if err != nil {
		return err
	}
	requests := bufio.NewScanner(os.Stdin)
	for requests.Buffer(nil, protocol.MaxLine); requests.Scan(); {
		reply, err := s.Answer(requests.Bytes())
		if err == nil {
			_, err = os.Stdout.Write(append(reply, '\n'))
		}
		if err != nil {
			return err
		}
	}
	return requests.Err()
}
