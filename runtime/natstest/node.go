package natstest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"muster/internal/network"
	"muster/internal/testing/logs"
)

// startTimeout bounds the wait for a server to accept connections. Startup usually takes
// milliseconds, but can take a second under the race detector on a busy machine.
const startTimeout = 30 * time.Second

// Node is a NATS server for tests, with a fixed address and a fixed store directory. It can be
// stopped and started any number of times. The server runs inside the test process, or as a child
// process if another release of nats-server is selected (see [StartRelease]). A Node can also
// represent a whole cluster; see [Start].
type Node struct {
	t          testing.TB
	name       string
	port       int
	newOptions func() (*server.Options, error) // builds fresh options for each start
	dir        string                          // the JetStream store directory
	log        serverLog

	// cluster is non-nil if this Node represents a whole cluster. Methods then delegate to the
	// members, and all other fields except t and name are unused.
	cluster *Cluster

	mu            sync.Mutex
	release       string                  // nats-server release to run; "" is the compiled-in server
	process       *serverProcess          // the child process if release is set; nil while stopped
	srv           *server.Server          // the in-process server; nil while stopped
	disconnect    func()                  // in a test that uses FakeTime, detaches srv from the in-memory network; otherwise nil
	savedJSConfig *server.JetStreamConfig // saved by DisableJetStream for EnableJetStream
	startedAt     time.Time               // when srv was started or its JetStream was re-enabled
}

// Start starts a server with JetStream and waits until it accepts connections. The server is
// stopped when the test ends.
//
// With NATSTEST_SERVERS=3 in the environment, the returned Node represents a cluster of three
// servers that stop and start together. Use [Copies] to choose the replica count of streams and
// buckets, so that the test works in both setups. A test that needs exactly one server calls
// [StartOne].
func Start(t testing.TB, opts ...Option) *Node {
	t.Helper()
	n := Reserve(t, opts...)
	n.Up()
	return n
}

// StartOne is like [Start], but always starts a single server, regardless of NATSTEST_SERVERS. Use
// it to test behavior that differs in a cluster.
func StartOne(t testing.TB, opts ...Option) *Node {
	t.Helper()
	n := reserveOne(t, opts)
	n.Up()
	return n
}

// Reserve is like [Start], but only allocates the address; [Node.Up] starts the server. Use it to
// test clients that start before their server.
func Reserve(t testing.TB, opts ...Option) *Node {
	t.Helper()
	if serverCount() > 1 {
		return reserveClusterAsNode(t, serverCount(), opts)
	}
	return reserveOne(t, opts)
}

// reserveOne returns a stopped single server of the release that NATSTEST_RELEASE selects.
func reserveOne(t testing.TB, opts []Option) *Node {
	t.Helper()
	n := newNode(t, "natstest", func() (*server.Options, error) {
		return baseOptions("natstest", opts), nil
	})
	n.release = defaultRelease()
	return n
}

// StartConfig starts a single in-process server from a nats-server configuration file. The file
// determines the accounts, users, permissions and limits, and whether JetStream is enabled. Its
// listen addresses and store directory are overridden. Its log files, PID file and connections to
// other servers are ignored. The file is reread at each start.
func StartConfig(t testing.TB, file string) *Node {
	t.Helper()
	file, err := filepath.Abs(file)
	if err != nil {
		t.Fatalf("natstest: find server configuration: %v", err)
	}
	n := newNode(t, "natstest", func() (*server.Options, error) { return configOptions(file) })
	n.Up()
	return n
}

// newNode returns a stopped node. When the test ends, the node is stopped, and its log is
// kept if the test has failed.
func newNode(t testing.TB, name string, newOptions func() (*server.Options, error)) *Node {
	t.Helper()
	n := &Node{t: t, name: name, port: reservePort(t), newOptions: newOptions, dir: storeDir(t)}
	t.Cleanup(func() {
		n.Stop()
		releasePort(n.port)
		logs.Keep(t, "nats-server "+n.name, n.log.text())
	})
	return n
}

// URL returns the node's client URL, which is the same whether the server is running or stopped. If
// n represents a cluster, successive calls return the members' URLs round-robin, so that the
// clients of a test connect to different servers.
func (n *Node) URL() string {
	if n.cluster != nil {
		return n.cluster.nodes[n.cluster.urlCalls.Add(1)%uint32(len(n.cluster.nodes))].ownURL()
	}
	return n.ownURL()
}

// ownURL returns the client URL of a single server or cluster member.
func (n *Node) ownURL() string { return "nats://" + address(n.port) }

// Store returns the store directory of a single server. A test may replace the directory while the
// server is stopped.
func (n *Node) Store() string { return n.dir }

// Server returns the running in-process server, or nil if there is none. Each restart creates a new
// server. If n represents a cluster, Server returns the first member's server.
func (n *Node) Server() *server.Server {
	if n.cluster != nil {
		return n.cluster.nodes[0].Server()
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.srv
}

// Up starts the server on the node's address with its previously stored data, and waits until it
// accepts connections. Up does nothing if the server is running. A cluster member may still be
// catching up when Up returns; see [Cluster.WaitReady].
func (n *Node) Up() {
	n.t.Helper()
	if n.cluster != nil {
		n.cluster.start()
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.srv != nil || n.process != nil {
		return
	}
	// Retry while the port is in use: a child process that this process is starting may briefly
	// hold a copy of the previous listener, between fork and exec.
	err := n.startLocked()
	for deadline := time.Now().Add(rebindTimeout); err != nil && errors.Is(err, syscall.EADDRINUSE) && time.Now().Before(deadline); err = n.startLocked() {
		time.Sleep(time.Millisecond)
	}
	if err != nil {
		n.t.Fatalf("natstest: start server %s at %s: %v", n.name, n.URL(), err)
	}
}

// startLocked makes one attempt to start the server. n.mu must be held and the node must be
// stopped.
func (n *Node) startLocked() error {
	o, err := n.newOptions()
	if err != nil {
		return err
	}
	o.Host, o.Port, o.ClientAdvertise = loopback, n.port, ""
	o.StoreDir = n.dir
	o.NoLog, o.NoSigs, o.Debug, o.Trace = true, true, false, false
	if err := pinStreamDirs(n.dir, o.Accounts); err != nil {
		return err
	}
	n.log.clearFatal()
	if n.release != "" {
		n.process, err = startProcess(n.release, o, &n.log)
		return err
	}
	// FakeTime runs a test on a fake clock and replaces the network. Clients then reach the server
	// in memory instead of through a socket.
	if o.DontListen = network.Replaced(); o.DontListen {
		o.HTTPPort, o.HTTPSPort, o.ProfPort = 0, 0, 0 // a real socket would block the fake clock
	}
	srv, err := server.NewServer(o)
	if err != nil {
		return err
	}
	srv.SetLogger(&n.log, false, false)
	srv.Start()
	startErr := n.log.fatalErr()
	if startErr == nil && !srv.ReadyForConnections(startTimeout) {
		startErr = fmt.Errorf("not ready after %v", startTimeout)
	}
	if startErr == nil && o.DontListen {
		n.disconnect, startErr = serveInMemory(address(n.port), srv)
	}
	if startErr != nil {
		srv.Shutdown()
		srv.WaitForShutdown()
		return startErr
	}
	n.srv, n.savedJSConfig, n.startedAt = srv, nil, time.Now()
	return nil
}

// pinStreamDirs creates a placeholder in each account's streams directory, so that the directory is
// never empty. nats-server removes an empty streams directory after it has replied to the deletion
// of the last stream, and creating a stream at that moment fails with "error creating store".
// Muster's services retry after that error; with the placeholder, tests need no such retry.
func pinStreamDirs(store string, accounts []*server.Account) error {
	for _, account := range append([]*server.Account{{Name: server.DEFAULT_GLOBAL_ACCOUNT}}, accounts...) {
		if err := os.MkdirAll(filepath.Join(store, server.JetStreamStoreDir, account.Name, "streams", "natstest"), 0o700); err != nil {
			return err
		}
	}
	return nil
}

// Stop shuts the server down and waits until it has exited. Clients are disconnected without a
// lame duck notice, and in-flight requests get no reply. Stop does nothing if the server is stopped.
//
// This is the most abrupt stop that an in-process server allows, but unlike a crash it closes files
// cleanly and transfers Raft leadership. A child process receives SIGTERM; see also [Node.Kill].
func (n *Node) Stop() {
	if n.cluster != nil {
		for _, member := range n.cluster.nodes {
			member.Stop()
		}
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.process != nil {
		n.process.stop(syscall.SIGTERM)
		n.process = nil
	}
	if n.srv == nil {
		return
	}
	if n.disconnect != nil {
		n.disconnect()
		n.disconnect = nil
		// Stop JetStream first. With pull requests pending, Shutdown sleeps while it holds
		// JetStream's lock, and a goroutine that waits for that lock would keep the fake clock from
		// advancing.
		if err := n.srv.ShutdownJetStream(); err != nil {
			n.t.Errorf("natstest: stop JetStream on server %s: %v", n.name, err)
		}
	}
	n.srv.Shutdown()
	n.srv.WaitForShutdown()
	n.srv = nil
}

// Kill sends SIGKILL to a server that runs as a child process (see [StartRelease]) and waits until
// it has exited. The test fails if the server is stopped or runs in-process.
func (n *Node) Kill() {
	n.t.Helper()
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.process == nil {
		n.t.Fatalf("natstest: kill server %s: it is stopped or was not started with StartRelease", n.name)
	}
	n.process.stop(syscall.SIGKILL)
	n.process = nil
}

// Restart calls [Node.Stop] and then [Node.Up].
func (n *Node) Restart() {
	n.t.Helper()
	n.Stop()
	n.Up()
}

// Keep takes a snapshot of the server's store directory and returns a function that restores it.
// restore stops the server, replaces the store with the snapshot, calls whileStopped unless it is
// nil, and starts the server again. All writes since the snapshot are lost, as after a crash that
// loses unsynced data or a restore from backup. If n represents a cluster, all members are restored
// together.
func (n *Node) Keep() (restore func(whileStopped func())) {
	n.t.Helper()
	members := []*Node{n}
	if n.cluster != nil {
		members = n.cluster.nodes
	}
	snapshots := make([]string, len(members))
	for i, member := range members {
		snapshots[i] = filepath.Join(n.t.TempDir(), "snapshot")
		if err := copyStore(snapshots[i], member.dir); err != nil {
			n.t.Fatalf("natstest: copy the store of %s: %v", member.name, err)
		}
	}
	return func(whileStopped func()) {
		n.t.Helper()
		n.Stop()
		for i, member := range members {
			if err := os.RemoveAll(member.dir); err != nil {
				n.t.Fatalf("natstest: remove the store of %s: %v", member.name, err)
			}
			if err := copyStore(member.dir, snapshots[i]); err != nil {
				n.t.Fatalf("natstest: restore the store of %s: %v", member.name, err)
			}
		}
		if whileStopped != nil {
			whileStopped()
		}
		n.Up()
	}
}

// copyStore copies the directory src to dst recursively. A running server may be writing to src, so
// files and directories that disappear during the copy are skipped.
func copyStore(dst, src string) error {
	entries, err := os.ReadDir(src)
	if os.IsNotExist(err) {
		return nil
	}
	if err == nil {
		err = os.MkdirAll(dst, 0o700)
	}
	for _, e := range entries {
		if err != nil {
			break
		}
		source, target := filepath.Join(src, e.Name()), filepath.Join(dst, e.Name())
		if e.IsDir() {
			err = copyStore(target, source)
			continue
		}
		data, readErr := os.ReadFile(source)
		if os.IsNotExist(readErr) {
			continue
		}
		if err = readErr; err == nil {
			err = os.WriteFile(target, data, 0o600)
		}
	}
	return err
}
