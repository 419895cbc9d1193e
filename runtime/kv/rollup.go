package kv

import (
	"context"
	"errors"
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nuid"

	"muster/runtime/server"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// A server before 2.14 does not let the events stream take a message with a rollup from a bucket. It tries that one again for ever,
// and nothing behind it becomes an event. `nats kv purge` writes such a message. Whoever meets one there replaces it by the same
// without the rollup. Only a rollup takes a message away, so a copy with one comes first, and is gone a second later.

// levelRollups is the API level from which on a server lets a stream take them.
const levelRollups = 4

// rollupStays is how long a copy that takes others away is there.
const rollupStays = time.Second

// blocks tells whether the events stream cannot take a revision that stays.
func (k *Bucket) blocks(r store.Revision) bool {
	return r.Header[wire.HeaderRollup] != nil && nats.Header(r.Header).Get(jetstream.MsgTTLHeader) != rollupStays.String() &&
		k.spec.EventType != "" && k.lineup.written.Load() && k.account.Stream(spec.Events).blocked.Load()
}

// unblock replaces a key's last revision, which stands for a number of changes, and takes away what was before it.
func (k *Bucket) unblock(ctx context.Context, last store.Revision, changes int) error {
	header := nats.Header{jetstream.MsgIDHeader: {nuid.Next()}}
	for name, value := range last.Header {
		if !strings.HasPrefix(name, "Nats-") { // what those asked of the server is done
			header[name] = value
		}
	}
	if last.Purge {
		header[wire.HeaderKVOperation] = []string{wire.KVPurge}
	}
	if changes > 1 {
		header[wire.HeaderCEChanges] = []string{strconv.Itoa(changes)}
	}
	first := maps.Clone(header)
	first[jetstream.MsgIDHeader] = []string{nuid.Next()}
	first[wire.HeaderRollup] = []string{wire.RollupSubject}
	first[jetstream.MsgTTLHeader] = []string{rollupStays.String()}
	first[jetstream.ExpectedLastSubjSeqHeader] = []string{strconv.FormatUint(last.Revision, 10)}
	subject := wire.KeySubject(k.spec.Name, last.Key)
	revision, err := k.publish(ctx, []*nats.Msg{{Subject: subject, Header: first, Data: last.Value}, {Subject: subject, Header: header, Data: last.Value}})
	if api := server.APIError(err); api != nil && server.RejectionOf(api) == server.Conflict {
		return nil // another replica has, or there is a newer revision
	}
	if err != nil {
		k.account.link.Log.Warn("events stand still at a purge, which cannot be replaced", "bucket", k.spec.Name, "key", last.Key, "revision", last.Revision, "cause", err)
		return err
	}
	k.taken.saw(revision)
	k.account.link.Log.Info("purge replaced, for the events to go on", "bucket", k.spec.Name, "key", last.Key, "revision", revision, "old_revision", last.Revision)
	return nil
}

// unblock looks whether the stream stands still at a revision that it cannot take, and replaces it.
func (s *Stream) unblock(ctx context.Context) {
	for _, spec := range s.spec.Sources {
		k := s.account.known(spec.Name)
		if k == nil || !s.blocked.Load() || !s.mayRead.Load() || !k.lineup.written.Load() {
			continue
		}
		if err := k.unblockNext(ctx); err != nil {
			s.account.link.Log.Debug("cannot tell whether the events stand still", "bucket", spec.Name, "cause", err)
		}
	}
}

func (k *Bucket) unblockNext(ctx context.Context) error {
	ask := lastEventOf(k)
	asked, cancel := context.WithTimeout(ctx, k.account.link.Timeout())
	defer cancel()
	e, ok := readLastEvent(k.account.link.NC.RequestWithContext(asked, ask.Subject, ask.Data))
	if !ok {
		return errors.New("the last event cannot be read")
	}
	next, err := k.record(asked, e.revision+1)
	if err != nil || !k.blocks(next) {
		return err
	}
	last, changes := next, 0
	for r := next; r.Revision != 0; changes++ {
		last = r
		if r, err = k.After(asked, r.Key, r.Revision); err != nil {
			return err
		}
	}
	return k.unblock(ctx, last, changes)
}
