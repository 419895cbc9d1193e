package node

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"muster/internal/ctxtime"
	"muster/internal/health"
	"muster/runtime"
)

// This file handles a disk that fails a write, for whatever reason. nats-server never writes to a
// store or Raft log again after an error, and reports a stream that it fails to open as absent.
// Therefore:
//
//   - After a failed write, the node is not ready until it restarts. It keeps running meanwhile, so
//     that it can report its disk.
//   - It asks for that restart once the disk accepts writes again.
//   - A node that starts on such a disk runs without JetStream, and so leaves its streams unopened.
//   - A replicated stream stops at the first entry that it cannot store; see [serverLogger.Errorf].

const (
	probeFile = "probe"
	// A running node tests its disk with a small write. Opening the streams needs room for more.
	smallProbe = 4 << 10
	largeProbe = 8 << 20
	// hungAfter is how long a test write may take before the node reports it.
	hungAfter = 20 * time.Second
	// minUptime slows the restarts for a fault that the test write does not show, such as one
	// damaged file.
	minUptime = 10 * time.Second
)

// ErrRestart is the cause that a node passes to [Config.Restart].
var ErrRestart = errors.New("the disk accepts writes again, and the node must restart to use it; if no unit restarts it, run the same command again")

// diskState is what a node knows about the disk of its store.
type diskState struct {
	dir string

	mu       sync.Mutex
	space    health.Disk // only the sizes are set
	failure  string      // the first failed write; it is never cleared
	probedAt time.Time   // when the test write in progress began; zero if there is none
}

// fail records that a write has failed.
func (d *diskState) fail(cause string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.failure == "" {
		d.failure = cause
	}
}

func (d *diskState) hasFailed() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.failure != ""
}

// probe writes size bytes to the disk and measures its space. It reports whether the write
// succeeded. Free space alone would miss quotas, a read-only mount and I/O errors.
func (d *diskState) probe(size int) bool {
	d.mu.Lock()
	d.probedAt = time.Now()
	d.mu.Unlock()
	err := writeAndRemove(filepath.Join(d.dir, probeFile), size)
	space := measure(d.dir)
	d.mu.Lock()
	d.space, d.probedAt = space, time.Time{}
	d.mu.Unlock()
	if err != nil {
		d.fail(fmt.Sprintf("a test write of %s failed: %v", health.FormatBytes(int64(size)), err))
	}
	return err == nil
}

func writeAndRemove(path string, size int) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	content := make([]byte, size)
	rand.Read(content) // a file system may compress zeros to nothing
	if _, err = f.Write(content); err == nil {
		err = f.Sync()
	}
	if cleanupErr := errors.Join(f.Close(), os.Remove(path)); err == nil {
		return cleanupErr
	}
	return err
}

// measure returns the sizes of the file system that holds dir, or zeros if they are unknown.
func measure(dir string) health.Disk {
	var fs syscall.Statfs_t
	if syscall.Statfs(dir, &fs) != nil {
		return health.Disk{}
	}
	block := int64(fs.Bsize)                                                                                                           //nolint:unconvert // the field types differ between systems
	return health.Disk{Size: int64(fs.Blocks) * block, Free: int64(fs.Bavail) * block, Inodes: fs.Files, FreeInodes: uint64(fs.Ffree)} //nolint:unconvert // likewise
}

// Disk returns the state of the node's disk. It does no I/O, because the disk may hang.
func (n *Node) Disk() health.Disk {
	n.disk.mu.Lock()
	defer n.disk.mu.Unlock()
	d := n.disk.space
	d.Node, d.Path, d.Failure = n.self().name(), n.disk.dir, n.disk.failure
	if began := n.disk.probedAt; d.Failure == "" && !began.IsZero() && time.Since(began) > hungAfter {
		d.Failure = "a test write has not finished in " + hungAfter.String()
	}
	return d
}

func (n *Node) checkDisk() runtime.Check {
	if d := n.Disk(); d.Failure != "" {
		return runtime.Check{Name: "disk", Detail: d.Problem()}
	}
	return runtime.Check{Name: "disk", OK: true}
}

// watchDisk tests the disk until a write fails, and then until the node can restart. Stop does not
// wait for it, because the disk may hang.
func (n *Node) watchDisk() {
	started := time.Now()
	for !n.disk.hasFailed() {
		if !ctxtime.Sleep(n.running, pollInterval) {
			return
		}
		n.disk.probe(smallProbe)
		if !n.srv.JetStreamEnabled() && n.running.Err() == nil {
			n.disk.fail("the NATS server has disabled JetStream; the node's log gives the cause")
		}
	}
	n.Log.Error("the node cannot write to its disk", "cause", n.Disk().Problem())
	if len(n.All) > 1 {
		// nats-server does this itself only for some errors. The other nodes take over every stream,
		// and this node's functions and clients use them.
		go n.srv.ShutdownJetStream() //nolint:errcheck // it always returns nil
	}
	for ctxtime.Sleep(n.running, pollInterval) {
		if n.disk.probe(largeProbe) && time.Since(started) > minUptime {
			n.Restart(ErrRestart)
			return
		}
	}
}
