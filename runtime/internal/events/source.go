package events

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/nats-io/nats.go"

	"muster/runtime/link"
	"muster/runtime/server"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// Source is this process's state for one KV bucket that is a source of the events stream. The code
// that accesses the bucket must call AfterPoll after each poll of the bucket's stream info, and
// AfterRead and AfterWrite after each read and write of a key.
//
// Source watches for evidence that the bucket's sequence has gone backwards, and then verifies the
// alignment (see align.go) before the next write. It repairs a misaligned bucket by writing filler
// messages until the sequence has caught up.
//
// For a bucket without an event type, a Source never delays a write and writes no filler.
type Source struct {
	link    *link.Link
	spec    spec.BucketSpec
	stream  string // name of the bucket's stream
	bucket  Bucket
	tracker func() *Tracker

	progress progress // how far the events stream has copied the bucket
	align    alignment

	repairEnabled atomic.Bool              // this process writes to the bucket, and so may repair it
	lastConflict  atomic.Pointer[conflict] // the last rejected write, until its key is read again
	copiedAtPoll  uint64                   // progress.copied after the previous poll; used only by AfterPoll
}

// Bucket holds the operations on a KV bucket that a [Source] needs. Reads go to the stream leader
// and return Revision 0 if nothing matches. Writes return the revision of their last message, and
// must not wait for [Source.AwaitAligned].
type Bucket struct {
	// Get reads one message.
	Get func(ctx context.Context, req server.GetRequest) (store.Revision, error)
	// Last reads the last revision of a key.
	Last func(ctx context.Context, key string) (store.Revision, error)
	// After reads the first revision of a key with a sequence above seq.
	After func(ctx context.Context, key string, seq uint64) (store.Revision, error)
	// Write stores entries with compare-and-set.
	Write func(ctx context.Context, entries []store.Entry) (uint64, error)
	// Publish stores raw messages as an atomic batch.
	Publish func(ctx context.Context, msgs []*nats.Msg) (uint64, error)
	// CheckLeader returns an error if a reply that just arrived may be from a stream leader that is
	// cut off from its cluster, and so may be outdated.
	CheckLeader func() error
}

// conflict is a compare-and-set write that failed because the key was not at the expected revision.
type conflict struct {
	key      string
	expected uint64
}

// NewSource returns the Source for a bucket. tracker returns the Tracker that polls the events
// stream for its progress; it is called only when needed, because the first call may start that
// polling.
func NewSource(l *link.Link, spec spec.BucketSpec, bucket Bucket, tracker func() *Tracker) *Source {
	s := &Source{link: l, spec: spec, stream: wire.BucketStream(spec.Name), bucket: bucket, tracker: tracker}
	s.progress.setUnsourced() // until the Tracker finds it, the bucket counts as copied by no stream
	return s
}

// EnableRepair declares that this process writes to the bucket. Until then AfterPoll does nothing,
// because a repair needs write permission.
func (s *Source) EnableRepair() { s.repairEnabled.Store(true) }

// LastSeq returns the highest sequence that this process has seen in the bucket.
func (s *Source) LastSeq() uint64 { return s.progress.lastSeq.Load() }

// AfterPoll takes the creation time and last sequence of the bucket's stream at the previous and
// the current successful poll. It starts a verification of the alignment if the stream was
// recreated or its sequence went backwards. It must not be called concurrently.
func (s *Source) AfterPoll(previous, current server.Tip) {
	if !s.repairEnabled.Load() {
		return
	}
	if !current.Created.Equal(previous.Created) || current.Last < previous.Last || current.Last < s.copiedAtPoll {
		s.invalidateAlignment()
	}
	s.progress.observe(current.Last)
	if s.copiedAtPoll = s.progress.copied.Load(); s.copiedAtPoll == unsourced {
		s.copiedAtPoll = 0
	}
}

// AfterWrite takes the result of a write to key: its new revision, or err. expected is the revision
// that the write required the key to have, and lastSeq is the result of LastSeq before the write.
func (s *Source) AfterWrite(key string, expected, lastSeq, revision uint64, err error) {
	switch {
	case s.spec.EventType == "":
	case err != nil:
		if _, ok := errors.AsType[*store.Conflict](err); ok {
			s.lastConflict.Store(&conflict{key, expected})
		}
	case revision <= lastSeq: // the bucket has reused a sequence
		s.invalidateAlignment()
	default:
		s.progress.observe(revision)
	}
}

// AfterRead takes the last revision of a key. If that is lower than the revision that a rejected
// write to the key expected, the bucket's sequence has gone backwards, so AfterRead starts a
// verification of the alignment.
func (s *Source) AfterRead(key string, revision uint64) {
	if c := s.lastConflict.Load(); c != nil && c.key == key && s.lastConflict.CompareAndSwap(c, nil) && revision < c.expected {
		s.invalidateAlignment()
	}
}

// Progress returns the sequence up to which the bucket has been copied, or math.MaxUint64
// (unsourced) if no stream copies it. era changes whenever that sequence is reset or moves
// backwards.
func (s *Source) Progress() (seq, era uint64) { return s.progress.copied.Load(), s.progress.era.Load() }

// RefreshProgress starts an update of the values that Progress returns, and returns a channel that
// is closed when the update has ended, successfully or not. urgent means that a write is waiting
// for it.
func (s *Source) RefreshProgress(urgent bool) <-chan struct{} {
	if s.progress.copied.Load() == unsourced {
		return closedChan
	}
	return s.tracker().refresh(urgent)
}

var closedChan = func() chan struct{} { c := make(chan struct{}); close(c); return c }()

// firstRecordFrom reads the first revision of any record with a sequence of at least seq. It skips
// internal keys, which do not become events.
func (s *Source) firstRecordFrom(ctx context.Context, seq uint64) (store.Revision, error) {
	return s.bucket.Get(ctx, server.GetRequest{NextFor: wire.RecordSubjects(s.spec.Name, 1), Seq: seq})
}
