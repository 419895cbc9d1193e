package sandbox

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"muster/internal/fn/protocol"
	"muster/internal/testing/guesttest"
)

// probeName makes the test's executable act as a guest that has escaped from its engine.
const probeName = "confinement-probe"

func TestMain(m *testing.M) {
	if os.Args[0] == probeName {
		probe(os.Args[1], os.Args[2], os.Args[3], os.Args[4])
		syscall.Exit(0)
	}

	os.Exit(m.Run())
}

// probe prints what it can still do after applying a mechanism, on a thread that is older than that.
func probe(mechanism, file, tcp, udp string) {
	isLocked, isConfined := make(chan struct{}), make(chan struct{})
	note := func(what string, err error) {
		if !errors.Is(err, os.ErrPermission) {
			fmt.Print(what, " ")
		}
	}

	var threads sync.WaitGroup
	threads.Go(func() {
		runtime.LockOSThread()
		close(isLocked)
		<-isConfined

		_, err := os.ReadFile(file)
		note("read", err)
		note("create", os.WriteFile(file+".new", nil, 0o600))
		note("remove", syscall.Unlink(file))
		_, err = net.Dial("tcp", tcp)
		note("tcp", err)
		_, err = net.Dial("udp", udp)
		note("udp", err)
		note("signal", syscall.Tgkill(os.Getppid(), os.Getppid(), 0))
	})

	<-isLocked
	for _, m := range mechanisms {
		if m.name != mechanism {
			continue
		}
		if err := m.apply(); err != nil {
			fmt.Print("unavailable: ", err)
			return
		}
	}
	close(isConfined)

	for range 20 { // the runtime must still get new threads
		threads.Go(func() {
			runtime.LockOSThread()
			time.Sleep(10 * time.Millisecond)
		})
	}
	runtime.GC()
	threads.Wait()
}

func TestConfinement(t *testing.T) {
	t.Parallel()

	tcp, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer tcp.Close()

	udp, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer udp.Close()

	for mechanism, want := range map[string]string{"none": "read create remove tcp udp signal ", "Landlock": "udp signal ", "seccomp": ""} {
		t.Run(mechanism, func(t *testing.T) {
			file := t.TempDir() + "/file"
			if err := os.WriteFile(file, nil, 0o600); err != nil {
				t.Fatal(err)
			}

			cmd := exec.Cmd{Path: "/proc/self/exe", Args: []string{probeName, mechanism, file, tcp.Addr().String(), udp.LocalAddr().String()}}
			out, err := cmd.CombinedOutput()
			got := string(out)
			if strings.HasPrefix(got, "unavailable") && !strings.Contains(got, syscall.EINVAL.Error()) {
				t.Skip(got)
			}
			t.Log("allowed:", got)

			if mechanism == "Landlock" { // it denies TCP only since Linux 6.7
				got = strings.TrimPrefix(got, "tcp ")
			}
			if err != nil || got != want {
				t.Errorf("want %q: %v", want, err)
			}
		})
	}
}

func TestAConfinedScriptHasItsClockAndRandomNumbers(t *testing.T) {
	t.Parallel()
	pool := start(t, guesttest.Bundle(t, `export default { name: "f", ops: {
		run: () => ({ id: crypto.randomUUID(), date: new Date("2030-01-31T09:00").toString() }) } }`))

	reply, err := pool.Ask(protocol.Request{Type: protocol.TypeOp, Op: "run", Body: []byte("{}")})
	if err != nil || !strings.Contains(string(reply.Reply), "Jan 31 2030") {
		t.Errorf("%+v, %v", reply, err)
	}
	t.Logf("it lacks %q", pool.Unconfined())
}

func TestASandboxIsConfinedOnceItIsReady(t *testing.T) {
	t.Parallel()

	const loop, br, end = 0x03, 0x0c, 0x0b
	for _, module := range [][]byte{program("_start", loop, 0x40, br, 0, end), []byte("for (;;);")} {
		cmd := commandFor(t, module)
		out, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}

		line, err := bufio.NewReader(out).ReadString('\n')
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", cmd.Process.Pid))
		_ = cmd.Process.Kill()
		_ = cmd.Wait()

		if err != nil || !strings.Contains(line, "seccomp") && !strings.Contains(string(status), "Seccomp:\t2") {
			t.Errorf("%q prints %q without a filter: %v", module, line, err)
		}
	}
}

func commandFor(t *testing.T, module []byte) *exec.Cmd {
	path := t.TempDir() + "/module"
	if err := os.WriteFile(path, module, 0o600); err != nil {
		t.Fatal(err)
	}

	cmd, err := Command(path, path+".compiled")
	if err != nil {
		t.Fatal(err)
	}

	return cmd
}

func TestOnlyAModuleWithoutMachineCodeCompiles(t *testing.T) {
	t.Parallel()

	for _, module := range [][]byte{program("_start"), []byte("let let")} {
		cmd := commandFor(t, module)
		before := Compiles(cmd)
		_ = cmd.Run() // neither module answers requests
		if after := Compiles(cmd); before != IsWASM(module) || after {
			t.Errorf("%q compiles at its first start: %v; at its second: %v", module, before, after)
		}
	}
}
