package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"muster/internal/ctxtime"
	"muster/internal/exit"
	"muster/internal/server/audit"
	"muster/internal/server/backup"
	"muster/internal/server/enrol"
	"muster/internal/server/role"
	"muster/internal/server/users"
)

// This file sets up a new cluster. Functions create any bucket that is missing, so none may run
// before a restore has finished. The nodes therefore wait until all have met, choose one of them to
// do the setup, and start their functions once the users log records that it is done.

// hello is what a node tells the others before the cluster is set up.
type hello struct {
	Nodes       []string `json:"nodes"`
	Initialized bool     `json:"initialized"`
	Restored    string   `json:"restored,omitzero"` // ID of the backup that its data began with
	Backup      string   `json:"backup,omitzero"`   // ID of the backup that it is configured to restore
	Restoring   bool     `json:"restoring,omitzero"`

	MaxFileStore int64 `json:"max_file_store,omitzero"`
	Seals        bool  `json:"seals,omitzero"` // the node's release can read sealed values
}

func (n *Node) hello(context.Context, string, struct{}) (hello, error) {
	h := hello{Nodes: n.addresses(), Restoring: n.restoring.Load(), MaxFileStore: n.MaxFileStore, Seals: true}
	n.auth.read(func(d *users.Directory) { h.Initialized, h.Restored = d.Initialized, d.Restored })
	if n.Restore != nil {
		h.Backup = n.Restore.ID
	}
	return h, nil
}

// greet returns the hello of each node, or nil for one that does not answer.
func (n *Node) greet(ctx context.Context) []*hello {
	hellos := make([]*hello, len(n.All))
	for i := range hellos {
		helloCtx, cancel := context.WithTimeout(ctx, logTimeout)
		hellos[i], _ = users.Request[*hello](helloCtx, n.usersConn, peerSubject(opHello, i), struct{}{})
		cancel()
	}
	return hellos
}

// ErrNoContact means that a node without data cannot reach all the others.
var ErrNoContact = errors.New("no contact")

// chooseFounder returns the index of the node that sets up the cluster: the one that is restoring,
// or the first one with a backup, or else the first one. hellos has nil for each node that did not
// answer. The error says why no node may do that yet.
func chooseFounder(m Members, hellos []*hello) (founder int, err error) {
	var missing []string
	backup := ""
	for i, h := range hellos {
		switch {
		case h == nil:
			missing = append(missing, m.All[i].name())
		case !slices.Equal(h.Nodes, m.addresses()):
			return 0, fmt.Errorf("another node has --peers %s", strings.Join(h.Nodes, ","))
		case h.Initialized:
			return 0, fmt.Errorf("node %s has data, which this node copies once a majority is up", m.All[i].name())
		case h.Restoring:
			return i, nil
		case h.Backup != "" && backup == "":
			founder, backup = i, h.Backup
		case h.Backup != "" && h.Backup != backup:
			return 0, errors.New("the nodes have different files for --restore")
		}
	}
	if missing != nil {
		return 0, fmt.Errorf("%w with %s; a new cluster needs all its nodes, with the same --peers and the same secret", ErrNoContact, strings.Join(missing, " and "))
	}
	return founder, nil
}

// errSettingUp is not a fault, however long it lasts, because the setup may restore a large backup.
var errSettingUp = errors.New("is setting up the cluster")

// setupMemory is the soft memory limit during the setup. A restore passes through nats-server's block
// buffers, which would otherwise wait for the garbage collector by the gigabyte.
const setupMemory = 256 << 20

// Join returns once the cluster is set up, and so may run its functions. That is immediate if the
// store has been part of the cluster before.
func (n *Node) Join(ctx context.Context) error {
	if old := debug.SetMemoryLimit(-1); !n.store.manifest.Initialized && old == math.MaxInt64 { // GOMEMLIMIT is not set
		debug.SetMemoryLimit(setupMemory)
		defer debug.SetMemoryLimit(old)
	}
	loggedAt := time.Now()
	for !n.store.manifest.Initialized {
		err := n.trySetup(ctx)
		if _, isFinal := errors.AsType[*exit.Ended](err); isFinal {
			return err
		} else if err != nil {
			n.OnSetup(err)
		}
		if err != nil && time.Since(loggedAt) > 5*time.Second {
			loggedAt = time.Now()
			level := slog.LevelWarn
			if loggedAt.Before(n.graceEnds) || errors.Is(err, errSettingUp) {
				level = slog.LevelInfo
			}
			n.Log.Log(ctx, level, "waiting for the cluster", "cause", err)
		}
		if err != nil && !ctxtime.Sleep(ctx, 100*time.Millisecond) {
			return ctx.Err()
		}
	}
	if n.Restore != nil && n.Restore.ID != n.store.manifest.Restored {
		return exit.With(exit.Usage, errors.New("the cluster already has data, so nothing was restored; omit --restore to join it, or empty every node's store"))
	}
	n.fitStreams(ctx)
	n.auth.audit.Store(n.audit)
	n.tasks.Go(func() { n.audit.CreateStreams(n.running) })
	if err := n.serveUsers(); err != nil {
		return fmt.Errorf("serve the users: %w", err)
	}
	n.tasks.Go(n.follow)
	for peer := range n.All {
		if peer != n.Self {
			n.tasks.Go(func() { n.followPeer(peer) })
		}
	}
	return nil
}

// trySetup makes one attempt to find the cluster set up, or to set it up. Only errors with an exit
// code are final.
func (n *Node) trySetup(ctx context.Context) error {
	_ = n.log.catchUp(ctx) // the log may not exist yet
	var initialized bool
	var restored string
	n.auth.read(func(d *users.Directory) { initialized, restored = d.Initialized, d.Restored })
	if initialized {
		n.store.manifest.Initialized, n.store.manifest.Restored = true, restored
		if err := n.store.saveManifest(); err != nil {
			return exit.With(exit.Fault, err)
		}
		return nil
	}
	hellos := n.greet(ctx)
	if i := slices.IndexFunc(hellos, func(h *hello) bool {
		return h != nil && h.Initialized && n.Restore != nil && h.Restored != n.Restore.ID
	}); i >= 0 {
		return exit.With(exit.Usage, fmt.Errorf("node %s already has data, so nothing was restored; stop all nodes and empty every store, or omit --restore to join it", n.All[i].name()))
	}
	founder, err := chooseFounder(n.Members, hellos)
	if err != nil {
		return err
	} else if founder != n.Self {
		return fmt.Errorf("node %s %w", n.All[founder].name(), errSettingUp)
	}
	if err := n.checkBackupFits(hellos); err != nil {
		return err
	}
	createCtx, cancel := context.WithTimeout(ctx, 2*logTimeout)
	defer cancel()
	if _, err := n.log.js.CreateStream(createCtx, logConfig(len(n.All))); err != nil {
		return fmt.Errorf("create the users log: %w", err)
	}
	backup := ""
	if n.Restore != nil {
		backup = n.Restore.ID
		if err := n.restore(ctx, !slices.ContainsFunc(hellos, func(h *hello) bool { return h == nil || !h.Seals })); err != nil {
			return err
		}
	}
	return n.commitSetup(ctx, backup, users.Change{Initialized: true})
}

// commitSetup commits one step of the setup, which restores the backup with the given ID, or none.
// It retries until ctx ends, so that a change of the log's leader does not repeat a long restore.
func (n *Node) commitSetup(ctx context.Context, backup string, c users.Change) error {
	for {
		_, err := n.log.commit(ctx, true, func(d *users.Directory) (users.Change, error) {
			if d.Initialized {
				return users.Change{}, nil
			} else if c.Restoring == "" && d.Restored != backup {
				return c, exit.With(exit.Usage, errors.New("a restore was interrupted; start again with --restore, or empty every node's store"))
			}
			return c, nil
		})
		if _, isFinal := errors.AsType[*exit.Ended](err); err == nil || isFinal || !ctxtime.Sleep(ctx, 100*time.Millisecond) {
			return err
		}
	}
}

// reportMissingNodes says which nodes a restore waits for, until ctx ends.
func (n *Node) reportMissingNodes(ctx context.Context) {
	for ctxtime.Sleep(ctx, 5*time.Second) {
		cause := errRestoring
		for i, h := range n.greet(ctx) {
			if h == nil && ctx.Err() == nil {
				cause = fmt.Errorf("no contact with %s, which the restore needs; start that node", n.All[i].name())
				n.Log.Warn("waiting for the cluster", "cause", cause)
			}
		}
		n.OnSetup(cause)
	}
}

var errRestoring = errors.New("restoring the backup")

// usersPerChange keeps the changes of a restore below the maximum payload.
const usersPerChange = 1000

// restore restores the streams and then the users, so that no hive connects to a partial restore.
// canSeal means that all nodes can read sealed values.
func (n *Node) restore(ctx context.Context, canSeal bool) error {
	n.restoring.Store(true)
	n.OnSetup(errRestoring)
	var reporter sync.WaitGroup
	defer reporter.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	reporter.Go(func() { n.reportMissingNodes(ctx) })
	if err := n.commitSetup(ctx, n.Restore.ID, users.Change{Restoring: n.Restore.ID}); err != nil {
		return err
	}
	var initialized bool
	if n.auth.read(func(d *users.Directory) { initialized = d.Initialized }); initialized {
		return nil // another node was faster, and its streams must not be deleted
	}
	n.Log.Info("restoring", "backup_time", n.Restore.Time)
	if warning := n.Restore.Warning(n.DropUsers); warning != "" {
		n.Log.Warn("the backup is not authenticated", "detail", warning)
	}
	n.Restore.SealsClear = canSeal
	err := n.Restore.Restore(ctx, backup.Target{
		Store: n.store.streams(), Conn: n.insideConn, Tag: n.tag(), Replicas: len(n.All), Storage: n.MaxFileStore, Settings: n.Streams, Log: n.Log,
	})
	if err == nil {
		n.Log.Info("restoring the audit, and preparing the records")
		e := audit.Entry{Time: time.Now().UTC(), Action: "backup.restore", Target: n.Restore.ID, Result: audit.OK}
		if !n.Restore.Authenticated {
			e.Result += ", not authenticated"
		}
		err = n.audit.Restore(ctx, append(n.Restore.Audit, audit.Stored{Class: audit.Change, Entry: e}))
		n.Restore.Audit = nil // it may be large
	}
	if err == nil {
		err = n.AfterRestore(ctx, n)
	}
	if err != nil {
		return exit.With(exit.Fault, fmt.Errorf("%w; check the disks, check that all nodes are up, and run the same command again", err))
	}
	if n.DropUsers {
		return nil
	}
	for chunk := range slices.Chunk(n.Restore.RestoredUsers(), usersPerChange) {
		if err := n.commitSetup(ctx, n.Restore.ID, users.Change{Users: chunk}); err != nil {
			return err
		}
	}
	return nil
}

// EnsureAdmin makes sure that the store holds the context of a valid admin, and returns its path.
// Each node has its own. If that admin was revoked, the node enrols a new key, so the node's owner
// cannot be locked out.
func (n *Node) EnsureAdmin(ctx context.Context) (string, error) {
	id := enrol.Identity{
		File: n.store.path(adminFile), Role: role.Role{Kind: role.Admin, Names: []string{fmt.Sprint("node", n.Self+1)}}, Cluster: n.cluster(),
	}
	key, err := enrol.LoadKey(id.File)
	for err == nil {
		var user users.User
		var isKnown bool
		n.auth.read(func(d *users.Directory) { user, isKnown = d.User(key.Public) })
		if isKnown && user.Revoked == nil {
			return id.File, id.SaveWithCA(n.store.ca.PEM())
		} else if isKnown {
			key, err = enrol.ReplaceKey(id.File)
			continue
		}
		seq, commitErr := n.log.commit(ctx, true, func(d *users.Directory) (users.Change, error) {
			return d.Replace(id.Role.String(), key.Public, time.Now().UTC()), nil
		})
		if commitErr == nil {
			n.propagate(ctx, seq)
		} else if !ctxtime.Sleep(ctx, 100*time.Millisecond) {
			err = commitErr
		}
	}
	return "", fmt.Errorf("create %s: %w", id.File, err)
}
