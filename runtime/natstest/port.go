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

// This file reserves loopback ports for tests. A reservation also holds against other test
// processes on the machine, and lasts while the server on the port is stopped.

const loopback = "127.0.0.1"

// Ports are chosen from [firstPort, endPort), below the ephemeral range that the kernel uses for
// outgoing connections and for port 0 (from 32768 on Linux, from 49152 elsewhere). The kernel
// therefore never assigns a stopped server's port to another socket. In particular, a client that
// redials a stopped server cannot get that port as its source port and connect to itself.
const firstPort, endPort = 20000, 32000

// rebindTimeout is how long a restarted server or proxy keeps trying to listen on a port in use.
// Between fork and exec, a child process holds a copy of every socket of this process, including a
// listener that this process has closed since the fork.
const rebindTimeout = 2 * time.Second

// portReservation records that a test holds a port.
type portReservation struct {
	// lock is a UDP socket bound to the same port number. It prevents other test processes from
	// reserving the port, even while no TCP listener is open. The kernel releases it if this
	// process exits.
	lock        net.PacketConn
	clusterSize int // size of the NATS cluster behind the port, or 0 if there is no cluster
}

var (
	portsMu       sync.Mutex
	reservedPorts = map[int]*portReservation{}
)

// reservePort reserves a loopback port that has no listener and that no other test holds, in this
// process or another. The caller must call releasePort.
func reservePort(t testing.TB) int {
	t.Helper()
	return reservePortRange(t, 1, func() int { return firstPort + rand.IntN(endPort-firstPort) })
}

// Ports reserves n consecutive unused ports on 127.0.0.1 until the test ends, and returns the
// first. n must be at most 9. The last decimal digit of the first port is 1, so the ports differ
// only in their last digit.
func Ports(t testing.TB, n int) int {
	t.Helper()
	first := reservePortRange(t, n, func() int { return firstPort + 10*rand.IntN((endPort-firstPort)/10) + 1 })
	t.Cleanup(func() {
		for i := range n {
			releasePort(first + i)
		}
	})
	return first
}

// reservePortRange reserves n consecutive ports and returns the first. It tries ranges that begin
// at pickFirst(), and fails the test if it finds no free range.
func reservePortRange(t testing.TB, n int, pickFirst func() int) int {
	t.Helper()
	portsMu.Lock()
	defer portsMu.Unlock()
	for range 1000 {
		first, reserved := pickFirst(), 0
		for reserved < n && tryReserveLocked(first+reserved) {
			reserved++
		}
		if reserved == n {
			return first
		}
		for i := range reserved {
			releasePortLocked(first + i)
		}
	}
	t.Fatalf("natstest: no free port found between %d and %d", firstPort, endPort)
	return 0
}

// tryReserveLocked reserves port if it is free, and reports whether it did. portsMu must be held.
//
// It detects an existing TCP listener by dialing the port, not by listening on it. A trial listener
// could be inherited by a child process that is starting, and would then block the test's own
// listener.
func tryReserveLocked(port int) bool {
	if reservedPorts[port] != nil {
		return false
	}
	lock, err := net.ListenPacket("udp", address(port))
	if err != nil {
		return false
	}
	if conn, err := net.DialTimeout("tcp", address(port), time.Second); !errors.Is(err, syscall.ECONNREFUSED) {
		if err == nil {
			_ = conn.Close()
		}
		_ = lock.Close()
		return false
	}
	reservedPorts[port] = &portReservation{lock: lock}
	return true
}

// releasePortLocked is releasePort for callers that hold portsMu.
func releasePortLocked(port int) {
	if reservation := reservedPorts[port]; reservation != nil {
		_ = reservation.lock.Close()
		delete(reservedPorts, port)
	}
}

// releasePort ends the reservation of port, so that another test can use it.
func releasePort(port int) {
	portsMu.Lock()
	defer portsMu.Unlock()
	releasePortLocked(port)
}

func address(port int) string { return fmt.Sprintf("%s:%d", loopback, port) }
