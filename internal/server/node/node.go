// Package node runs everything of `muster server` except the functions: an embedded NATS server
// with TLS and a synced store, and the users that may connect to it. Start with [Start].
//
// Every node holds the cluster's secret, from which package pki derives its certificate. The users
// are a replicated log, whose rules are in package users. A node authenticates from its own copy of
// that log, so users can connect without a quorum, and a node that is cut off accepts no change
// until it has caught up.
package node

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/semaphore"

	"muster/internal/seal"
	"muster/internal/server/audit"
	"muster/internal/server/backup"
	"muster/internal/server/builtin"
	"muster/internal/server/door"
	"muster/internal/server/enrol"
	"muster/internal/server/pki"
	"muster/internal/server/role"
	"muster/internal/server/router"
	"muster/internal/server/users"
	"muster/internal/steer"
	"muster/runtime"
)

// Config configures a node.
type Config struct {
	Members
	Listen       Address // where NATS listens for clients; the zero value means this node's address
	Store        string
	SecretFile   string // may be "" if the store has a secret, or for a single node
	MaxFileStore int64  // in bytes
	Log          *slog.Logger
	// Restart is called with [ErrRestart] when the process should stop the node and exit.
	Restart context.CancelCauseFunc
	// OnSetup is called with the reason why [Node.Join] is waiting.
	OnSetup func(cause error)

	Restore      *backup.File                       // nil unless a new cluster begins with a backup
	OldSecret    *pki.Secret                        // of the backup's cluster, if that differs; may be nil
	DropUsers    bool                               // do not restore the backup's users
	Streams      []jetstream.StreamConfig           // settings for the restored streams
	AfterRestore func(context.Context, *Node) error // runs before any user or function can see them
}

// Node is a running node.
type Node struct {
	Config
	Router steer.Router // nil for a single node

	store *store
	srv   *server.Server
	auth  *authenticator
	log   *usersLog
	disk  diskState
	door  *door.Door

	clientTLS *tls.Config // presents the node's certificate

	graceEnds time.Time // when the time for a healthy start is over

	// The node's own connections: to accountUsers, to accountEnrol, and as an admin of the
	// functions' account.
	usersConn, enrolConn, insideConn *nats.Conn
	functionsKey, boardKey           enrol.Key

	audit       *audit.Recorder
	confirmedAt atomic.Pointer[time.Time] // see [Node.isStale]
	answeredAt  sync.Map                  // when each node last answered [Node.Ask], by index

	restoring atomic.Bool           // this node is restoring, or has restored, the backup
	followErr atomic.Pointer[error] // result of the last poll of the users log
	current   atomic.Bool           // the node's copies of the streams have caught up since it started
	running   context.Context       //nolint:containedctx // ends when Stop is called
	stop      context.CancelFunc
	tasks     sync.WaitGroup
}

// Start opens the store and starts the NATS server. Call [Node.Join] next, and [Node.Stop] at the
// end.
func Start(c Config) (_ *Node, err error) {
	n := &Node{Config: c, graceEnds: time.Now().Add(startupGrace)}
	n.Log = slog.New(startupHandler{c.Log.Handler(), n.graceEnds})
	if n.disk.dir, err = filepath.Abs(c.Store); err != nil {
		return nil, err
	}
	if n.store, err = openStore(c); err != nil {
		return nil, err
	}
	n.running, n.stop = context.WithCancel(context.Background())
	n.auth = newAuthenticator(c.Log, n.awaitCurrent)
	if err := n.start(); err != nil {
		n.Stop()
		return nil, err
	}
	go n.watchDisk()
	return n, nil
}

func (n *Node) start() error {
	if n.Listen == (Address{}) {
		n.Listen = n.self()
		n.warnOfLoopback()
	}
	copied, seq, err := openLogCopy(filepath.Join(n.store.path(dataDir), "users.log"), n.auth.apply)
	if err != nil {
		return fmt.Errorf("read the users: %w", err)
	}
	n.log = &usersLog{auth: n.auth, requests: semaphore.NewWeighted(1), copy: copied}
	n.log.applied.Store(seq)
	logins := []login{
		{name: "node", account: accountUsers, permissions: everything}, {name: "node", account: accountEnrol, permissions: everything},
		{name: "node", account: role.AccountInside, permissions: everything}, functionsLogin(), loginOf(boardRole),
	}
	keys := make([]enrol.Key, len(logins))
	for i, l := range logins {
		if keys[i], err = enrol.NewKey(); err != nil {
			return err
		}
		n.auth.own.Store(keys[i].Public, l)
	}
	options, err := n.natsOptions()
	if err != nil {
		return err
	}
	// Without JetStream, nats-server does not open the streams, and so cannot report them as absent.
	if options.JetStream = n.disk.probe(largeProbe); !options.JetStream && !n.store.manifest.Initialized {
		return fmt.Errorf("%s: %s; free or repair the disk", n.Disk().Room(), n.Disk().Failure)
	}
	if n.srv, err = newNATS(options); err != nil {
		return err
	}
	n.auth.srv, n.functionsKey, n.boardKey = n.srv, keys[3], keys[4]
	logger := &serverLogger{log: n.Log, writeFailed: n.disk.fail, onError: n.auth.recordViolation}
	if len(n.All) > 1 {
		account, err := n.srv.LookupAccount(role.AccountInside)
		if err != nil {
			return fmt.Errorf("configure NATS: %w", err)
		}
		r := router.New(n.srv, account, func() bool { return !n.isStale() })
		n.Router, logger.onNotice = r, r.Notice
	}
	if err := startNATS(n.srv, logger); err != nil {
		return err
	}
	if err := n.openDoor(keys[2]); err != nil {
		return err
	}
	n.auth.read(func(d *users.Directory) { n.auth.importFunctions(d.Users) })
	n.loadHosted()
	for i, conn := range []**nats.Conn{&n.usersConn, &n.enrolConn, &n.insideConn} {
		if *conn, err = n.dialOwn(keys[i]); err != nil {
			return err
		}
	}
	if n.log.js, err = jetstream.New(n.usersConn); err != nil {
		return err
	}
	if n.audit, err = audit.NewRecorder(n.usersConn, len(n.All), n.Log); err != nil {
		return err
	}
	if err := n.checkStorage(); err != nil {
		return err
	}
	return n.servePeers()
}

// warnOfLoopback warns if other machines cannot reach the node. Debian, for one, maps a machine's
// own name to a loopback address.
func (n *Node) warnOfLoopback() {
	if host := n.Listen.Host; net.ParseIP(host) == nil && host != "localhost" {
		if ips, _ := net.LookupIP(host); slices.ContainsFunc(ips, net.IP.IsLoopback) {
			n.Log.Warn("--host resolves to a loopback address, so other machines cannot connect; add --listen 0.0.0.0", "host", host)
		}
	}
}

var functionsRole = role.Role{Kind: role.Function, Names: []string{role.AllFunctions}}

// functionsLogin returns the login of the node's own functions, which also receive routed requests, and
// use the bucket of deployments.
func functionsLogin() login {
	l := loginOf(functionsRole)
	l.permissions.Publish = append(l.permissions.Publish, runtime.PermissionsOf(builtin.OnNodes(), functionsRole.Inbox()).Publish...)
	l.permissions.Publish = slices.Compact(slices.Sorted(slices.Values(l.permissions.Publish)))
	l.permissions.Subscribe = append(l.permissions.Subscribe, steer.Subject("*", ">"))
	return l
}

// Dial connects to the node's NATS server, within the process, as the user of all functions.
func (n *Node) Dial(options ...nats.Option) (*nats.Conn, error) {
	return n.dial(n.functionsKey, append(options, nats.CustomInboxPrefix(functionsRole.Inbox()))...)
}

var boardRole = role.Role{Kind: role.Reader, Names: []string{"board"}}

// DialBoard is like [Node.Dial], but connects as a reader.
func (n *Node) DialBoard(options ...nats.Option) (*nats.Conn, error) {
	return n.dial(n.boardKey, append(options, nats.CustomInboxPrefix(boardRole.Inbox()))...)
}

// dialOwn opens one of the node's own connections.
func (n *Node) dialOwn(key enrol.Key) (*nats.Conn, error) {
	logError := func(_ *nats.Conn, _ *nats.Subscription, err error) { n.Log.Warn("nats error", "cause", err) }
	nc, err := n.dial(key, nats.Name("muster server"), nats.MaxReconnects(-1), nats.ReconnectWait(100*time.Millisecond), nats.ErrorHandler(logError))
	if err != nil {
		return nil, fmt.Errorf("connect to the embedded NATS server: %w", err)
	}
	return nc, nil
}

func (n *Node) dial(key enrol.Key, options ...nats.Option) (*nats.Conn, error) {
	return nats.Connect("nats://"+n.self().String(), append(options, nats.InProcessServer(n.srv), nats.Nkey(key.Public, key.Sign), nats.SkipHostLookup())...)
}

// URL returns the URL at which clients reach the node.
func (n *Node) URL() string { return "tls://" + n.self().String() }

// Key returns the key that seals the values of secrets.
func (n *Node) Key() *seal.Key { return seal.NewKey(n.store.secret) }

// HasRestored reports whether this process has restored the backup.
func (n *Node) HasRestored() bool { return n.restoring.Load() }

// stopTimeout limits the shutdown of the NATS server, which can hang while a stream is catching up.
const stopTimeout = 15 * time.Second

// Stop stops the NATS server and unlocks the store. In a cluster, the node first hands its streams
// and its clients to the other nodes.
func (n *Node) Stop() {
	n.stop()
	n.tasks.Wait()
	if n.door != nil {
		n.door.Close()
	}
	if n.audit != nil {
		n.audit.Close()
	}
	for _, nc := range []*nats.Conn{n.usersConn, n.enrolConn, n.insideConn} {
		if nc != nil {
			nc.Close()
		}
	}
	if n.srv != nil {
		stopped := make(chan struct{})
		go func() {
			defer close(stopped)
			if len(n.All) > 1 && n.store.manifest.Initialized {
				n.srv.LameDuckShutdown()
			}
			n.srv.Shutdown()
			n.srv.WaitForShutdown()
		}()
		select {
		case <-stopped:
		case <-time.After(stopTimeout):
			n.Log.Warn("the NATS server did not stop in time; every acknowledged write is on disk")
			return // the store stays locked until the process exits
		}
	}
	if n.log != nil {
		_ = errors.Join(n.log.save(), n.log.copy.file.Close()) // the log has whatever the copy lacks
	}
	_ = n.store.lock.Close() // nothing was written to it
}
