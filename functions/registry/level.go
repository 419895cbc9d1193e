package registry

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"muster/internal/custom"
	"muster/internal/release"
	"muster/internal/scan"
	"muster/runtime"
	"muster/wire"
)

// This file tells each function its level, and finds work that none of its replicas can do.

// levelOf returns the level of a function. If that is not known, the result says why.
func (r *registry) levelOf(ctx context.Context, function string) custom.FunctionLevel {
	stored, err := r.entries.View(ctx, function)
	if err != nil {
		return custom.FunctionLevel{Level: release.State{Waiting: wire.AsError(err).Message}}
	}

	cluster := r.bus.Level().State()
	if cluster == (release.State{}) {
		cluster.Waiting = "the registry is starting"
	}
	return custom.FunctionLevel{Level: lowestLevel(cluster, stored.Doc.live(r.now()))}
}

// lowestLevel lowers the cluster's level to that of the oldest replica.
func lowestLevel(s release.State, replicas map[string]replica) release.State {
	for _, id := range slices.Sorted(maps.Keys(replicas)) {
		if level := custom.ReplicaLevel(id); level < s.Level {
			const format = "the function's replica of version %.64s was built with an older release; rebuild or stop it"
			s = release.State{Level: level, Waiting: fmt.Sprintf(format, replicas[id].Version)}
		}
	}
	return s
}

// areAllBelow reports whether there are replicas, and none of them supports a level.
func areAllBelow(level int, replicas map[string]replica) bool {
	for id := range replicas {
		if custom.ReplicaLevel(id) >= level {
			return false
		}
	}
	return len(replicas) > 0
}

// strandedWithin limits one search for pending keys. The next status continues it.
const strandedWithin = time.Second

// strandedProblems reports the pending keys of a function whose replicas all predate them.
func (r *registry) strandedProblems(ctx context.Context, function string, bucket *runtime.StreamInfo) []string {
	ctx, cancel := context.WithTimeout(ctx, strandedWithin)
	defer cancel()

	found, err := r.hasPendingKey(ctx, function, bucket)
	switch {
	case err != nil:
		return []string{"cannot tell yet whether a newer build has left work that its replicas cannot do: " + wire.AsError(err).Message}
	case found:
		return []string{"a newer build has left sends or fetches that its replicas cannot do; start a replica that is built with this release"}
	}
	return nil
}

func (r *registry) hasPendingKey(ctx context.Context, function string, bucket *runtime.StreamInfo) (bool, error) {
	stream, filter := bucket.Config.Name, wire.KeySubject(custom.Bucket(function), custom.PendingKeys)
	next := func(ctx context.Context, after uint64) (wire.Revision, error) {
		return r.nextMessage(ctx, stream, filter, after)
	}

	for {
		revisions, err := scan.Read(ctx, next, r.searched.get(bucket), bucket.State.LastSeq)
		if err != nil || len(revisions) == 0 {
			return false, err
		}

		for _, revision := range revisions {
			if len(revision.Value) > 0 { // a removed key has an empty value
				later, err := r.nextMessage(ctx, stream, revision.Key, revision.Revision)
				if err != nil {
					return false, err
				}
				if later.Revision == 0 {
					return true, nil
				}
			}
			r.searched.set(bucket, revision.Revision)
		}
	}
}

// searchPositions holds, for each bucket, the revision up to which it has no live pending key. A revision
// that was replaced stays so, and need not be read again.
type searchPositions struct {
	mu       sync.Mutex
	byStream map[string]searchPosition
}

type searchPosition struct {
	created  time.Time // identifies the stream
	revision uint64
}

func (s *searchPositions) get(bucket *runtime.StreamInfo) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()

	if p := s.byStream[bucket.Config.Name]; p.created.Equal(bucket.Created) {
		return p.revision
	}
	return 0
}

func (s *searchPositions) set(bucket *runtime.StreamInfo, revision uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.byStream == nil {
		s.byStream = map[string]searchPosition{}
	}
	s.byStream[bucket.Config.Name] = searchPosition{bucket.Created, revision}
}
