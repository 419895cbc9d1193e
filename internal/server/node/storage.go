package node

import (
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/ctxtime"
	"muster/internal/exit"
	"muster/internal/reserve"
	"muster/internal/server/role"
)

// This file adapts the streams to --max-file-store. JetStream neither opens nor edits streams whose
// reservations exceed its limits, so a node may start with higher limits, lower the reservations, and
// then apply the flag to the functions' account.

// usersReserve is storage that only the users log may use. The functions reach their account's limit
// before the server reaches its own, so an admin can still revoke the user that filled the store.
const usersReserve = 256 << 20

// joiningStorage is what a node with an empty store can reserve. Its cluster may have had a higher
// --max-file-store, and it replays that history.
const joiningStorage = 10 << 30

// startLimits returns the storage limits with which the server starts, in bytes per node: its own,
// and that of the functions' account.
func (n *Node) startLimits() (total, account int64) {
	stored, isNew := n.storedLimits(), !n.store.manifest.Initialized
	limit := max(n.MaxFileStore, stored.Reserved())
	if isNew && len(n.All) > 1 {
		limit = max(limit, joiningStorage)
	}
	if isNew || stored.Overbook(n.MaxFileStore) {
		return limit + usersReserve, limit + usersReserve/2 // a restore adds revisions, also to a full store
	}
	return limit + usersReserve, limit
}

// storedLimits reads the streams' limits from the files of a server that has not started. It skips
// damaged files, which the server reports.
func (n *Node) storedLimits() (all reserve.Streams) {
	data := os.DirFS(n.store.path(dataDir))
	files, _ := fs.Glob(data, server.JetStreamStoreDir+"/"+role.AccountInside+"/streams/*/"+server.JetStreamMetaFile) // the pattern is valid
	for _, file := range files {
		var config jetstream.StreamConfig
		if text, err := fs.ReadFile(data, file); err == nil && json.Unmarshal(text, &config) == nil {
			all = append(all, reserve.Stream{Name: config.Name, Limit: config.MaxBytes})
		}
	}
	return all
}

// localStreams returns this node's copies of the functions' streams. defaultConsumers names those
// that should have a consumer limit, and were created by a release that set none.
func (n *Node) localStreams() (all reserve.Streams, defaultConsumers map[string]int, err error) {
	info, err := n.srv.Jsz(&server.JSzOptions{Account: role.AccountInside, Streams: true, Config: true})
	if err != nil {
		return nil, nil, fmt.Errorf("list the streams: %w", err)
	}
	defaultConsumers = map[string]int{}
	for _, account := range info.AccountDetails {
		for _, s := range account.Streams {
			all = append(all, reserve.Stream{Name: s.Name, Bytes: int64(s.State.Bytes), Limit: s.Config.MaxBytes}) //nolint:gosec // no stream has 2^63 bytes
			i := slices.IndexFunc(n.Streams, func(c jetstream.StreamConfig) bool { return c.Name == s.Name })
			if i >= 0 && n.Streams[i].MaxConsumers > 0 && s.Config.MaxConsumers <= 0 {
				defaultConsumers[s.Name] = n.Streams[i].MaxConsumers
			}
		}
	}
	return all, defaultConsumers, nil
}

// checkStorage refuses a --max-file-store that was lowered below the data. With an unchanged flag, a
// full store may exceed it slightly, and must still start.
func (n *Node) checkStorage() error {
	m := &n.store.manifest
	if !n.srv.JetStreamEnabled() || m.MaxFileStore == n.MaxFileStore {
		return nil
	}
	if m.Initialized && (m.MaxFileStore == 0 || n.MaxFileStore < m.MaxFileStore) {
		streams, _, err := n.localStreams()
		if err != nil {
			return err
		}
		if err := streams.Check(n.MaxFileStore); err != nil {
			return exit.With(exit.Usage, fmt.Errorf("the data in store %s %w", n.Store, err))
		}
	}
	m.MaxFileStore = n.MaxFileStore
	_ = n.store.saveManifest() // a node must be able to start on a full disk; the next start checks again
	return nil
}

// checkBackupFits refuses a backup that exceeds the --max-file-store of any node.
func (n *Node) checkBackupFits(hellos []*hello) error {
	for i, h := range hellos {
		if n.Restore == nil || h == nil || h.MaxFileStore == 0 {
			continue
		}
		if err := n.Restore.Sizes().Check(h.MaxFileStore); err != nil {
			return exit.With(exit.Usage, fmt.Errorf("on node %s, the backup %w", n.All[i].name(), err))
		}
	}
	return nil
}

// fitStreams adapts the streams and then the account's limit. If that has to wait for other nodes,
// it continues in the background.
func (n *Node) fitStreams(ctx context.Context) {
	limits := map[string]int64{}
	if done, _ := n.tryFit(ctx, limits); done { // an error recurs below
		return
	}
	n.tasks.Go(func() {
		for warnAt := time.Now().Add(time.Minute); ctxtime.Sleep(n.running, 200*time.Millisecond); {
			done, err := n.tryFit(n.running, limits)
			if done {
				return
			} else if err != nil && time.Now().After(warnAt) {
				warnAt = time.Now().Add(time.Minute)
				n.Log.Warn("cannot adapt the limits of the streams; retrying", "cause", err)
			}
		}
	})
}

// tryFit is done once this node's own copies have their new limits. Until then, it needs the higher
// account limit in order to apply the edits. limits carries the lowered limits from one attempt to the
// next, because streams that are only partly lowered may no longer overbook the storage.
func (n *Node) tryFit(ctx context.Context, limits map[string]int64) (done bool, err error) {
	if !n.srv.JetStreamEnabled() || !n.checkCopies().OK {
		return false, nil
	}
	streams, defaultConsumers, err := n.localStreams()
	if err != nil {
		return false, err
	}
	if err := streams.Check(n.MaxFileStore); err != nil && streams.Overbook(n.MaxFileStore) {
		return false, fmt.Errorf("the data that this node has copied %w", err)
	}
	for i, s := range streams.Fit(n.MaxFileStore) {
		if s.Limit != streams[i].Limit {
			limits[s.Name] = s.Limit
		}
	}
	for _, s := range streams { // an edit can fail, so limits is complete before the first
		limit := limits[s.Name]
		if limit == 0 || limit >= s.Limit || limit < s.Bytes {
			continue
		}
		if err := n.editStream(ctx, s.Name, func(c *jetstream.StreamConfig) { c.MaxBytes = min(c.MaxBytes, limit) }); err != nil {
			return false, err
		}
		n.Log.Info("lowered a stream's size limit to fit --max-file-store", "stream", s.Name, "old", s.Limit, "new", limit)
	}
	if streams, _, err = n.localStreams(); err != nil || streams.Reserved() > n.MaxFileStore {
		return false, err
	}
	if err := n.limitAccount(); err != nil {
		return false, fmt.Errorf("apply --max-file-store: %w", err)
	}
	if err := n.capStreams(ctx, streams); err != nil {
		return false, err
	}
	for name, limit := range defaultConsumers {
		if err := n.editStream(ctx, name, func(c *jetstream.StreamConfig) { c.MaxConsumers = limit }); err != nil {
			return false, err
		}
	}
	return true, nil
}

// capStreams gives size limits to the streams that an earlier release created without.
func (n *Node) capStreams(ctx context.Context, streams reserve.Streams) error {
	for i, s := range streams.Cap(n.MaxFileStore) {
		if s.Limit == streams[i].Limit {
			continue
		}
		if err := n.editStream(ctx, s.Name, func(c *jetstream.StreamConfig) { c.MaxBytes = max(c.MaxBytes, s.Limit) }); err != nil {
			return err
		}
		n.Log.Info("limited a stream's size to keep space for records", "stream", s.Name, "max_bytes", s.Limit)
	}
	return nil
}

func (n *Node) editStream(ctx context.Context, name string, edit func(*jetstream.StreamConfig)) error {
	js, err := jetstream.New(n.insideConn)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*logTimeout)
	defer cancel()
	stream, err := js.Stream(ctx, name)
	if err == nil {
		info := stream.CachedInfo()
		config := info.Config
		edit(&config)
		// JetStream would discard the oldest messages. The next attempt sees the new size.
		if config.MaxBytes != info.Config.MaxBytes && config.MaxBytes < int64(info.State.Bytes) { //nolint:gosec // no stream has 2^63 bytes
			return fmt.Errorf("stream %s has grown beyond its new limit of %d bytes", name, config.MaxBytes)
		}
		_, err = js.UpdateStream(ctx, config)
	}
	if err != nil {
		return fmt.Errorf("edit stream %s: %w", name, err)
	}
	return nil
}

// limitAccount applies --max-file-store to the functions' account, which counts the copies on all nodes.
func (n *Node) limitAccount() error {
	account, err := n.srv.LookupAccount(role.AccountInside)
	if err != nil {
		return err
	}
	limits := account.JetStreamUsage().Limits
	limits.MaxStore = n.MaxFileStore * int64(len(n.All))
	return account.UpdateJetStreamLimits(map[string]server.JetStreamAccountLimits{"": limits})
}
