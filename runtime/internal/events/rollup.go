package events

import (
	"context"
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/server"
	"muster/runtime/store"
	"muster/wire"
)

// Before version 2.14, nats-server cannot copy a message that has a rollup header, such as the
// marker that `nats kv purge` writes. It retries that message forever, and no later revision of the
// bucket becomes an event.
//
// This file replaces such a message with a copy that lacks the header. The buckets forbid deleting
// messages, so only another rollup can remove the original. The replacement is therefore a batch of
// two messages: a rollup that expires after a second, followed by the plain copy.

const (
	levelRollups = 4           // the JetStream API level from which a server can copy rollups
	rollupTTL    = time.Second // lifetime of the temporary rollup
)

// ReplaceRollup replaces last, the last revision of a key, if it is a rollup that blocks the events
// stream. It returns true if the key now has a newer revision, whether from this call or from
// another writer. The caller should then read the key again.
func (s *Source) ReplaceRollup(ctx context.Context, last store.Revision) bool {
	return s.blocksStream(last) && s.replace(ctx, last, 1) == nil
}

// blocksStream reports whether r is a rollup that this process should replace: the bucket produces
// events, this process writes to the bucket (repairEnabled), and the server is too old to copy
// rollups (rollupsBlock). The temporary rollup of an earlier replacement does not count, because it
// expires.
func (s *Source) blocksStream(r store.Revision) bool {
	return r.Header[wire.HeaderRollup] != nil && r.First(jetstream.MsgTTLHeader) != rollupTTL.String() &&
		s.spec.EventType != "" && s.repairEnabled.Load() && s.tracker().rollupsBlock.Load()
}

// replace removes all revisions of a key and writes its last revision again without a rollup header.
// changes is the number of revisions that the resulting event stands for.
func (s *Source) replace(ctx context.Context, last store.Revision, changes int) error {
	header := nats.Header{}
	for name, value := range last.Header {
		if !strings.HasPrefix(name, "Nats-") { // drop Nats-* headers, or the server would act on them again
			header[name] = value
		}
	}
	if last.Purge {
		header[wire.HeaderKVOperation] = []string{wire.KVPurge}
	}
	if changes > 1 {
		header[wire.HeaderCEChanges] = []string{strconv.Itoa(changes)}
	}
	rollup := maps.Clone(header)
	rollup[wire.HeaderRollup] = []string{wire.RollupSubject}
	rollup[jetstream.MsgTTLHeader] = []string{rollupTTL.String()}
	rollup[jetstream.ExpectedLastSubjSeqHeader] = []string{strconv.FormatUint(last.Revision, 10)}
	subject := wire.KeySubject(s.spec.Name, last.Key)
	revision, err := s.bucket.Publish(ctx, []*nats.Msg{{Subject: subject, Header: rollup, Data: last.Value}, {Subject: subject, Header: header, Data: last.Value}})
	if api := server.APIError(err); api != nil && server.RejectionOf(api) == server.Conflict {
		return nil // another process replaced it first, or the key has a newer revision
	}
	if err != nil {
		s.link.Log.Warn("events stream is blocked by a purge marker that cannot be replaced", "bucket", s.spec.Name, "key", last.Key, "revision", last.Revision, "cause", err)
		return err
	}
	s.progress.observe(revision) // record the bucket's new last revision, which the events stream has yet to copy
	s.link.Log.Info("replaced a purge marker that blocked the events stream", "bucket", s.spec.Name, "key", last.Key, "revision", revision, "old_revision", last.Revision)
	return nil
}

// replaceBlockingRollups calls replaceNextRollup for each source bucket that this process writes
// to. It does nothing unless the server is too old to copy rollups and the NATS user may read the
// events stream (canRead).
func (t *Tracker) replaceBlockingRollups(ctx context.Context) {
	for _, s := range t.sources() {
		if !t.rollupsBlock.Load() || !t.canRead.Load() || !s.repairEnabled.Load() {
			continue
		}
		if err := s.replaceNextRollup(ctx); err != nil {
			t.link.Log.Debug("cannot check whether a purge marker blocks the events stream", "bucket", s.spec.Name, "cause", err)
		}
	}
}

// replaceNextRollup checks whether the next revision to be copied is a blocking rollup. If so, it
// replaces that revision and all later ones of the same key with the key's last value.
func (s *Source) replaceNextRollup(ctx context.Context) error {
	readCtx, cancel := context.WithTimeout(ctx, s.link.Timeout())
	defer cancel()
	event, err := s.readLastEvent(readCtx)
	if err != nil {
		return err
	}
	next, err := s.firstRecordFrom(readCtx, event.revision+1)
	if err != nil || !s.blocksStream(next) {
		return err
	}
	last, changes := next, 0
	for r := next; r.Revision != 0; changes++ {
		last = r
		// After returns the key's next revision, or Revision 0 if there is none.
		if r, err = s.bucket.After(readCtx, r.Key, r.Revision); err != nil {
			return err
		}
	}
	return s.replace(ctx, last, changes)
}
