package registry

import (
	"context"
	"fmt"
	"maps"
	"math"
	"sync"
	"time"

	"muster/internal/custom"
	"muster/internal/fn/backlog"
	"muster/internal/fn/usage"
	"muster/internal/health"
	"muster/internal/reserve"
	"muster/runtime"
	"muster/wire"
)

// This file tells what fills a function's bucket, and what to do about it.

const (
	sampleTime = time.Second
	// A sample is used again for sampleLifetime, unless the bucket has changed by sampleTolerance.
	sampleLifetime  = time.Minute
	sampleTolerance = 0.05
)

// samples holds the recent samples, by function. The board asks every few seconds.
type samples struct {
	mu     sync.Mutex
	recent map[string]sample
}

type sample struct {
	usage.Amounts
	bytes, messages uint64 // of the bucket
	at              time.Time
}

func (s *samples) get(function string, bucket *runtime.StreamInfo) (usage.Amounts, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	isNear := func(a, b uint64) bool { return math.Abs(float64(a)-float64(b)) <= sampleTolerance*float64(a) }
	old := s.recent[function]
	return old.Amounts, time.Since(old.at) < sampleLifetime && isNear(old.bytes, bucket.State.Bytes) && isNear(old.messages, bucket.State.Msgs)
}

func (s *samples) put(function string, bucket *runtime.StreamInfo, amounts usage.Amounts) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.recent == nil {
		s.recent = map[string]sample{}
	}
	maps.DeleteFunc(s.recent, func(_ string, old sample) bool { return time.Since(old.at) > sampleLifetime })
	s.recent[function] = sample{amounts, bucket.State.Bytes, bucket.State.Msgs, time.Now()}
}

// storageUse returns nil if the bucket is empty, or cannot be read.
func (r *registry) storageUse(ctx context.Context, function string, bucket *runtime.StreamInfo) []wire.StorageUse {
	if bucket.State.Msgs == 0 {
		return nil
	}

	amounts, isRecent := r.samples.get(function, bucket)
	if !isRecent {
		ctx, cancel := context.WithTimeout(ctx, sampleTime)
		defer cancel()

		// A slow disk only makes the sample smaller, and the rest of the status reports an outage.
		amounts, _ = usage.Estimate(bucket.State.FirstSeq, bucket.State.LastSeq, func(from uint64) (usage.Revision, error) {
			return r.classifyNext(ctx, function, bucket, from)
		})
		if len(amounts) > 0 {
			r.samples.put(function, bucket, amounts)
		}
	}
	return amounts.Of(reserve.UsageOf(bucket).Bytes)
}

func (r *registry) classifyNext(ctx context.Context, function string, bucket *runtime.StreamInfo, from uint64) (usage.Revision, error) {
	m, err := backlog.Next(ctx, r.bus.Account(), bucket.Config.Name, ">", from-1)
	if err != nil || m.Key == "" {
		return usage.Revision{}, err
	}

	found := usage.Revision{Sequence: m.Revision.Revision, Kind: usage.KindOf(wire.SubjectKey(custom.Bucket(function), m.Key)), Bytes: m.Bytes}
	if found.Kind != wire.StoredRecords || bucket.State.Msgs == bucket.State.NumSubjects {
		return found, nil
	}

	later, err := r.nextMessage(ctx, bucket.Config.Name, m.Key, found.Sequence)
	if later.Revision != 0 {
		found.Kind = wire.StoredOldRevisions
	}
	return found, err
}

// addStorage adds the size of a function's bucket to its status. Unless isDetailed is true, it finds the use
// by kind only if the advice needs that.
func (r *registry) addStorage(ctx context.Context, s *wire.FunctionStatus, bucket *runtime.StreamInfo, isDetailed bool) {
	u := reserve.UsageOf(bucket)
	s.Bytes, s.MaxBytes = u.Bytes, u.Quota

	quota := health.Quota{Used: u.Bytes, Limit: u.Quota}
	if isDetailed || quota.NearlyFull() {
		s.StorageUse = r.storageUse(ctx, s.Function, bucket)
	}

	switch {
	case quota.NearlyFull():
		s.Problems = append(s.Problems, fmt.Sprintf("its bucket is %.0f%% full, and new data is refused if it would fill more than %d%%; %sraise its quota: %s",
			100*quota.Share(), reserve.AddPercent, adviceFor(s.Function, s.StorageUse), custom.QuotaCommand(s.Function)))
	case health.Quota{Used: u.Bytes, Limit: u.Limit}.NearlyFull():
		s.Problems = append(s.Problems, "its bucket is nearly full at "+health.FormatBytes(u.Limit)+", and has not grown; if that lasts, raise --max-file-store, or remove a function with its data")
	}
}

// adviceFor returns the alternative to a higher quota, as the start of a sentence.
func adviceFor(function string, use []wire.StorageUse) string {
	if len(use) == 0 {
		return ""
	}

	switch use[0].Kind {
	case wire.StoredRecords:
		return "records take the most; delete records, or "
	case wire.StoredOldRevisions:
		return "old revisions take the most, which a running replica trims once they have become events; if that lasts, "
	case wire.StoredWaitingWork:
		return "waiting work takes the most; fix what it waits for, discard it with " + dropCommand(function) + ", or "
	case wire.StoredTimers:
		return "timers take the most; cancel some, give them smaller requests, or "
	case wire.StoredIdempotency:
		return "idempotency records take the most, and those of triggers and messages last for 25 hours; send it fewer, or "
	}
	return ""
}
