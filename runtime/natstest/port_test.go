package natstest

import (
	"net"
	"os"
	"os/exec"
	"sync"
	"testing"
)

// A forked process briefly holds copies of this process's sockets, including listeners that were
// closed after the fork. The test is not parallel, because that would disturb tests of closed ports.
func TestPortsWhileProcessesStart(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	stop := make(chan struct{})
	var starting sync.WaitGroup
	for range 4 {
		starting.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				if err := exec.Command(self, "-test.run=^$").Run(); err != nil { //nolint:gosec // this test's own program
					t.Errorf("start a process: %v", err)
					return
				}
			}
		})
	}
	n := Start(t)
	for range 25 {
		p := StartProxy(t, n.URL())
		for range 10 {
			p.Cut()
			p.Heal()
		}
		n.Restart()
	}
	close(stop)
	starting.Wait()
}

func TestPorts(t *testing.T) {
	t.Parallel()
	takes := func(port int) bool {
		portsMu.Lock()
		defer portsMu.Unlock()
		return tryReserveLocked(port)
	}
	first := Ports(t, 3)
	if first%10 != 1 {
		t.Errorf("the first port is %d", first)
	}
	for port := first; port < first+3; port++ {
		l, err := net.Listen("tcp", address(port))
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		if takes(port) {
			t.Errorf("port %d was reserved twice", port)
		}
	}
	other, err := net.Listen("tcp", loopback+":0")
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	if port := other.Addr().(*net.TCPAddr).Port; takes(port) {
		t.Errorf("port %d was reserved with a listener on it", port)
	}
}
