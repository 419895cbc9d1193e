package hook

import (
	"syscall"
	"testing"
)

// A pid of -1 would make the reaping of a dead drainer collect any child, such as an agent.
func TestStartDrainer_ReturnsItsPid(t *testing.T) {
	socket, pid, err := startDrainer()
	if err != nil || pid <= 0 {
		t.Fatalf("startDrainer returned pid %d, error %v", pid, err)
	}
	socket.Close() // the drainer exits at EOF
	if reaped, err := syscall.Wait4(pid, nil, 0, nil); reaped != pid {
		t.Errorf("reaped pid %d, want %d: %v", reaped, pid, err)
	}
}
