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
)

// readyLimit is how long a server may take to listen. It takes milliseconds, but
// under the race detector on two busy cores now and then a second.
const readyLimit = 30 * time.Second

// Node is one NATS server with a fixed address and a fixed store directory. It is
// down or up, and can go from one to the other any number of times.
type Node struct {
	t       testing.TB
	name    string
	port    int
	options func() (*server.Options, error) // made anew for each start
	dir     string
	journal journal
	whole   *Cluster // for which this stands, where several are given as one; all else is unused then

	mu         sync.Mutex
	release    string                  // "": the server that is compiled in
	process    *process                // of another release, nil while down
	srv        *server.Server          // nil while down
	disconnect func()                  // in fake time, cuts srv off from the network
	taken      *server.JetStreamConfig // what DisableJetStream took from srv
	since      time.Time               // when srv, or its JetStream, was started
}

// Start starts a server with JetStream and returns when it takes connections. With NATSTEST_SERVERS=3 in the environment
// it is three that are used like one: they stop and start together. What is made there is kept on as many as [Copies] says.
// A test that is about a single server asks for [StartOne].
func Start(t testing.TB, opts ...Option) *Node {
	t.Helper()
	n := Reserve(t, opts...)
	n.Up()
	return n
}

// StartOne is [Start] for what a cluster does not do, or does otherwise: it gives one server, whatever the environment says.
func StartOne(t testing.TB, opts ...Option) *Node {
	t.Helper()
	n := reserveOne(t, opts)
	n.Up()
	return n
}

// Reserve gives an address at which no server listens yet, for things that must
// cope with starting before their server. [Node.Up] starts it.
func Reserve(t testing.TB, opts ...Option) *Node {
	t.Helper()
	if several > 1 {
		return reserveSeveral(t, several, opts)
	}
	return reserveOne(t, opts)
}

func reserveOne(t testing.TB, opts []Option) *Node {
	t.Helper()
	n := newNode(t, "natstest", func() (*server.Options, error) {
		return baseOptions("natstest", opts), nil
	})
	n.release = release
	return n
}

// StartConfig starts one server from a nats-server configuration file. Accounts,
// users, permissions and limits are those of the file, JetStream runs if the file
// says so. Not from the file: addresses, the store directory, logs and pid files,
// and links to other servers, which are left out. The file is read again at each
// start.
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

// newNode makes a node that is down.
func newNode(t testing.TB, name string, options func() (*server.Options, error)) *Node {
	t.Helper()
	n := &Node{t: t, name: name, port: freePort(t), options: options, dir: storeDir(t)}
	t.Cleanup(func() {
		n.Stop()
		givePortBack(n.port)
		if text := n.journal.text(); t.Failed() && text != "" {
			t.Logf("errors logged by server %s:\n%s", n.name, text)
		}
	})
	return n
}

// URL is the node's address for clients, the same whether it is up or down. Of several that [Start] gave as one it is each
// member's in turn, so that those who talk to each other sit at different servers.
func (n *Node) URL() string {
	if n.whole != nil {
		return n.whole.nodes[n.whole.asked.Add(1)%uint32(len(n.whole.nodes))].address()
	}
	return n.address()
}

func (n *Node) address() string { return "nats://" + address(n.port) }

// Store is the folder in which a single server keeps everything, for those who put another in its place while it is down.
func (n *Node) Store() string { return n.dir }

// Server is the running server, nil while the node is down. After a restart it is
// another one.
func (n *Node) Server() *server.Server {
	if n.whole != nil {
		return n.whole.nodes[0].Server()
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.srv
}

// Up starts the server on the node's address with what it stored before, and
// returns when it takes connections. Nothing happens if it is up. A member of a
// cluster may then still be catching up, see [Cluster.WaitReady].
func (n *Node) Up() {
	n.t.Helper()
	if n.whole != nil {
		n.whole.up()
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.srv != nil || n.process != nil {
		return
	}
	err := n.up()
	for end := time.Now().Add(forkLimit); err != nil && errors.Is(err, syscall.EADDRINUSE) && time.Now().Before(end); err = n.up() {
		time.Sleep(time.Millisecond)
	}
	if err != nil {
		n.t.Fatalf("natstest: start server %s at %s: %v", n.name, n.URL(), err)
	}
}

// up starts the server; n.mu is held and the node is down.
func (n *Node) up() error {
	o, err := n.options()
	if err != nil {
		return err
	}
	o.Host, o.Port, o.ClientAdvertise = loopback, n.port, ""
	o.StoreDir = n.dir
	o.NoLog, o.NoSigs, o.Debug, o.Trace = true, true, false, false
	if err := keepFolders(n.dir, o.Accounts); err != nil {
		return err
	}
	n.journal.start()
	if n.release != "" {
		n.process, err = startProcess(n.release, o, &n.journal)
		return err
	}
	if o.DontListen = network.Replaced(); o.DontListen {
		o.HTTPPort, o.HTTPSPort, o.ProfPort = 0, 0, 0 // a real socket would stop the clock
	}
	srv, err := server.NewServer(o)
	if err != nil {
		return err
	}
	srv.SetLogger(&n.journal, false, false)
	srv.Start()
	failure := n.journal.failure()
	if failure == nil && !srv.ReadyForConnections(readyLimit) {
		failure = fmt.Errorf("not ready after %v", readyLimit)
	}
	if failure == nil && o.DontListen {
		n.disconnect, failure = serveInMemory(address(n.port), srv)
	}
	if failure != nil {
		srv.Shutdown()
		srv.WaitForShutdown()
		return failure
	}
	n.srv, n.taken, n.since = srv, nil, time.Now()
	return nil
}

// keepFolders leaves something in each account's folder of streams. A server removes an empty one after it has answered the deletion of
// the last stream, and a stream that is made in that moment fails with "error creating store". Replicas try again; tests need not.
func keepFolders(store string, accounts []*server.Account) error {
	for _, account := range append([]*server.Account{{Name: server.DEFAULT_GLOBAL_ACCOUNT}}, accounts...) {
		if err := os.MkdirAll(filepath.Join(store, server.JetStreamStoreDir, account.Name, "streams", "natstest"), 0o700); err != nil {
			return err
		}
	}
	return nil
}

// Stop shuts the server down and waits until it is gone: clients lose their
// connections without a word, requests under way get no answer. It is as hard a
// stop as a server in the same process allows; the package comment names what a
// killed one does that this one does not. Nothing happens if the node is down.
func (n *Node) Stop() {
	if n.whole != nil {
		for _, member := range n.whole.nodes {
			member.Stop()
		}
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.process != nil {
		n.process.end(syscall.SIGTERM)
		n.process = nil
	}
	if n.srv == nil {
		return
	}
	if n.disconnect != nil {
		n.disconnect()
		n.disconnect = nil
		// With pull requests pending, Shutdown sleeps while it holds JetStream's lock, and a goroutine
		// that waits for that lock would stop the clock. So JetStream stops first.
		if err := n.srv.ShutdownJetStream(); err != nil {
			n.t.Errorf("natstest: stop JetStream on server %s: %v", n.name, err)
		}
	}
	n.srv.Shutdown()
	n.srv.WaitForShutdown()
	n.srv = nil
}

// Kill ends a server that is a process of its own, see [StartRelease], without a chance to tidy up.
func (n *Node) Kill() {
	n.t.Helper()
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.process == nil {
		n.t.Fatalf("natstest: kill server %s: it is no process of its own, or down", n.name)
	}
	n.process.end(syscall.SIGKILL)
	n.process = nil
}

// Restart is [Node.Stop] and [Node.Up].
func (n *Node) Restart() {
	n.t.Helper()
	n.Stop()
	n.Up()
}

// Keep copies what the server has stored by now. What it returns has the server lose everything since: it stops it, puts the
// copy in place, does what else is wanted then, and starts it. So do a crash that loses what was not synced, and an operator with a
// snapshot. Everything is taken back at once where several servers are given as one.
func (n *Node) Keep() (back func(meanwhile func())) {
	n.t.Helper()
	members := []*Node{n}
	if n.whole != nil {
		members = n.whole.nodes
	}
	copies := make([]string, len(members))
	for i, member := range members {
		copies[i] = filepath.Join(n.t.TempDir(), "kept")
		if err := copyStored(copies[i], member.dir); err != nil {
			n.t.Fatalf("natstest: copy the store of %s: %v", member.name, err)
		}
	}
	return func(meanwhile func()) {
		n.t.Helper()
		n.Stop()
		for i, member := range members {
			if err := os.RemoveAll(member.dir); err != nil {
				n.t.Fatalf("natstest: take the store of %s away: %v", member.name, err)
			}
			if err := copyStored(member.dir, copies[i]); err != nil {
				n.t.Fatalf("natstest: put the store of %s back: %v", member.name, err)
			}
		}
		if meanwhile != nil {
			meanwhile()
		}
		n.Up()
	}
}

// copyStored copies a directory while a server may write to it: files come and go.
func copyStored(to, from string) error {
	entries, err := os.ReadDir(from)
	if os.IsNotExist(err) {
		return nil
	}
	if err == nil {
		err = os.MkdirAll(to, 0o700)
	}
	for _, e := range entries {
		if err != nil {
			break
		}
		source, target := filepath.Join(from, e.Name()), filepath.Join(to, e.Name())
		if e.IsDir() {
			err = copyStored(target, source)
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
