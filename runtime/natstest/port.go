package natstest

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"syscall"
	"testing"
	"time"
)

const loopback = "127.0.0.1"

// Ports are drawn from below the range the kernel uses for outgoing connections
// and for "port 0" (Linux from 32768, others from 49152). A stopped server keeps
// its port free for its return that way, and a client that redials an absent
// server can't be given the very port it dials and so connect to itself.
const firstPort, endPort = 20000, 32000

// forkLimit is how long who listens again puts up with a port that is in use. A process that this one starts holds a
// copy of every socket until it runs its own program, of a listener closed meanwhile, too.
const forkLimit = 2 * time.Second

// givenPort is a port that a test has.
type givenPort struct {
	// token is a UDP socket at the port's number: it keeps other processes from drawing the port, whether anybody
	// listens there or not, and is gone with this process.
	token  net.PacketConn
	copies int // how many servers a cluster there has, 0 for none
}

var (
	portsMu    sync.Mutex
	portsGiven = map[int]*givenPort{}
)

// freePort returns a loopback port that nobody listens on and that no test of this or another process has.
func freePort(t testing.TB) int {
	t.Helper()
	return drawPorts(t, 1, func() int { return firstPort + rand.IntN(endPort-firstPort) })
}

// Ports gives the test n loopback ports in a row on which nobody listens, at most nine. The first, which is returned, ends
// in 1.
func Ports(t testing.TB, n int) int {
	t.Helper()
	first := drawPorts(t, n, func() int { return firstPort + 10*rand.IntN((endPort-firstPort)/10) + 1 })
	t.Cleanup(func() {
		for i := range n {
			givePortBack(first + i)
		}
	})
	return first
}

func drawPorts(t testing.TB, n int, draw func() int) int {
	t.Helper()
	portsMu.Lock()
	defer portsMu.Unlock()
	for range 1000 {
		first, got := draw(), 0
		for got < n && takePort(first+got) {
			got++
		}
		if got == n {
			return first
		}
		for i := range got {
			dropPort(first + i)
		}
	}
	t.Fatalf("natstest: no free port found between %d and %d", firstPort, endPort)
	return 0
}

// takePort says whether the port is now this test's. It asks for a listener by calling it: one of its own to try the port
// could be copied into a process that is just being started, and so be in the way of the test. portsMu is held.
func takePort(port int) bool {
	if portsGiven[port] != nil {
		return false
	}
	token, err := net.ListenPacket("udp", address(port))
	if err != nil {
		return false
	}
	if conn, err := net.DialTimeout("tcp", address(port), time.Second); !errors.Is(err, syscall.ECONNREFUSED) {
		if err == nil {
			_ = conn.Close()
		}
		_ = token.Close()
		return false
	}
	portsGiven[port] = &givenPort{token: token}
	return true
}

// dropPort needs portsMu held.
func dropPort(port int) {
	if given := portsGiven[port]; given != nil {
		_ = given.token.Close()
		delete(portsGiven, port)
	}
}

// givePortBack lets a later test have the port.
func givePortBack(port int) {
	portsMu.Lock()
	defer portsMu.Unlock()
	dropPort(port)
}

func address(port int) string { return fmt.Sprintf("%s:%d", loopback, port) }
