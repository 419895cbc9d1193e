package backup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/reserve"
	"muster/wire"
)

// openTimeout limits how long the server may take to open a restored stream, or to delete an old one.
const openTimeout = 2 * time.Minute

// Target is the NATS server that receives a restore. It runs on this machine.
type Target struct {
	Store
	Conn     *nats.Conn // to the account of Store
	Tag      string     // a server tag that no other server of the cluster has
	Replicas int
	Storage  int64 // the bytes that each server has
	// Settings holds this release's stream configurations, which replace those in the backup except
	// for the retention limits.
	Settings []jetstream.StreamConfig
	Log      *slog.Logger
}

// Restore deletes Muster's streams from the target's account, and stores those of the backup. It
// returns when every server has all messages on disk. It lowers the size limits to fit the storage.
func (f *File) Restore(ctx context.Context, to Target) error {
	js, err := jetstream.New(to.Conn, jetstream.WithDefaultTimeout(requestTimeout))
	if err != nil {
		return err
	}
	if err := deleteStreams(ctx, js); err != nil {
		return fmt.Errorf("delete the streams of an interrupted restore: %w", err)
	}
	configs := f.configs(to.Settings)
	defer to.removeStaging() //nolint:errcheck // it holds data only after a failure, and the next start removes that
	if err := f.stage(ctx, to.staging(), to.Log); err != nil {
		return err
	}
	// Each stream is created on the server that has its files, and then replicated, because the
	// others copy its messages only when they join an existing group.
	to.Log.Info("creating the streams")
	for i, config := range configs {
		if err := to.adopt(ctx, js, config, f.streams[i].state.LastSeq); err != nil {
			return fmt.Errorf("restore stream %s: %w", config.Name, err)
		}
	}
	if to.Replicas > 1 {
		to.Log.Info("replicating the streams")
		if err := replicate(ctx, js, configs, to.Replicas); err != nil {
			return err
		}
	}
	sizes := f.Sizes()
	if f.PendingTriggers() > 0 {
		size, err := deadLetterTriggers(ctx, js)
		if err != nil {
			return fmt.Errorf("move the pending triggers to stream %s: %w", wire.StreamDead, err)
		}
		for i, s := range sizes {
			if s.Name == wire.StreamDead && s.Limit > 0 { // a limit below the new size would discard the oldest
				sizes[i].Bytes, sizes[i].Limit = size, max(s.Limit, size)
			}
		}
	}
	for i, s := range sizes.Fit(to.Storage) {
		config := configs[i]
		if config.Replicas, config.MaxBytes = to.Replicas, s.Limit; s.Limit <= 0 {
			continue
		}
		if _, err := js.UpdateStream(ctx, config); err != nil {
			return fmt.Errorf("limit the size of stream %s: %w", s.Name, err)
		} else if old := f.streams[i].config.MaxBytes; old > s.Limit {
			to.Log.Info("lowered a stream's size limit to fit --max-file-store", "stream", s.Name, "old", old, "new", s.Limit)
		}
	}
	return nil
}

// configs returns the configuration with which each stream begins.
func (f *File) configs(settings []jetstream.StreamConfig) (all []jetstream.StreamConfig) {
	for _, s := range f.streams {
		config := s.config
		if i := slices.IndexFunc(settings, func(c jetstream.StreamConfig) bool { return c.Name == config.Name }); i >= 0 {
			config = settings[i]
			config.MaxAge = s.config.MaxAge
		}
		config.Replicas, config.Storage, config.Placement, config.Metadata = 1, jetstream.FileStorage, nil, reserve.QuotaMetadata(s.config)
		if pause := custom.PauseOf(s.config.Metadata); pause.IsOn() {
			config.Metadata = pause.In(config.Metadata)
		}
		config.MaxBytes = -1 // JetStream creates and replicates a stream only in unreserved space
		all = append(all, config)
	}
	return all
}

func deleteStreams(ctx context.Context, js jetstream.JetStream) (err error) {
	names, deleted := js.StreamNames(ctx), false
	for name := range names.Name() {
		if err == nil && isMusters(name) {
			err, deleted = js.DeleteStream(ctx, name), true
		}
	}
	if deleted { // servers remove a stream's files after they have replied
		ctxtime.Sleep(ctx, 2*time.Second)
	}
	return errors.Join(err, names.Err())
}

// adopt moves a staged stream into the target's store, and creates the stream there. nats-server
// opens the messages that it finds in a new stream's directory.
func (t Target) adopt(ctx context.Context, js jetstream.JetStream, config jetstream.StreamConfig, lastSeq uint64) error {
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	if err := t.moveStaged(ctx, config.Name); err != nil {
		return err
	}
	if t.Replicas > 1 {
		config.Placement = &jetstream.Placement{Tags: []string{t.Tag}}
	}
	stream, err := place(ctx, js.CreateStream, config)
	if err != nil {
		return err
	} else if got := stream.CachedInfo().State.LastSeq; got < lastSeq {
		return fmt.Errorf("the server has its messages up to %d, and the backup up to %d", got, lastSeq)
	}
	return nil
}

// place creates or updates a stream, and retries while the cluster has no server for it. A restarted
// server counts as offline until its next status report, which may take 10 s.
func place(ctx context.Context, apply func(context.Context, jetstream.StreamConfig) (jetstream.Stream, error), config jetstream.StreamConfig) (jetstream.Stream, error) {
	noPeers := &jetstream.APIError{ErrorCode: jetstream.ErrorCode(server.JSClusterNoPeersErrF)}
	for deadline := time.Now().Add(30 * time.Second); ; {
		stream, err := apply(ctx, config)
		if !errors.Is(err, noPeers) || time.Now().After(deadline) || !ctxtime.Sleep(ctx, 100*time.Millisecond) {
			return stream, err
		}
	}
}

// replicate adds replicas to streams that have one, and waits until they have caught up.
func replicate(ctx context.Context, js jetstream.JetStream, configs []jetstream.StreamConfig, replicas int) error {
	for _, config := range configs {
		config.Replicas = replicas
		if _, err := place(ctx, js.UpdateStream, config); err != nil {
			return fmt.Errorf("replicate stream %s: %w", config.Name, err)
		}
	}
	for _, config := range configs {
		for !isReplicated(ctx, js.Conn(), config.Name, replicas) {
			if !ctxtime.Sleep(ctx, 20*time.Millisecond) {
				return fmt.Errorf("replicate stream %s: %w", config.Name, ctx.Err())
			}
		}
	}
	return nil
}

// isReplicated reports whether every replica is a member of the stream's group, and has its messages.
func isReplicated(ctx context.Context, nc *nats.Conn, stream string, replicas int) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second) // nobody replies during an election
	defer cancel()
	var info server.StreamInfo // that of nats.go lacks Desired
	if err := requestJSON(ctx, nc, wire.APIStreamInfo(stream), struct{}{}, &info); err != nil {
		return false
	}
	c := info.Cluster
	isBehind := func(p *server.PeerInfo) bool { return !p.Current || p.Lag > 0 }
	return c != nil && c.Leader != "" && c.Desired == nil && len(c.Replicas) == replicas-1 && !slices.ContainsFunc(c.Replicas, isBehind)
}
