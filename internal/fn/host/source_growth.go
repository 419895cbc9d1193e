package host

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/reserve"
)

// This file has the registry grow the source stream, and record that it was full.

// sourceGrowRetry is the time between two requests that leave the stream's limit as it is.
const sourceGrowRetry = 2 * time.Second

// keepRoom watches the stream whenever it has messages, until ctx ends. It runs beside the relay, which
// may spend seconds on one batch.
func (s *sources) keepRoom(ctx context.Context) {
	var askedAt time.Time
	var askedWith int64 // the stream's limit at that time
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.hasMessages:
		}

		for ctx.Err() == nil {
			info, err := s.info(ctx)
			usage := reserve.Source(reserve.UsageOf(info))
			if err != nil || usage.Bytes == 0 {
				break // the readiness check reports an outage
			}

			isDue := usage.Limit != askedWith || time.Since(askedAt) >= sourceGrowRetry
			if isDue && usage.Wanted(reserve.Usage{Quota: math.MaxInt64}) > usage.Limit { // the registry knows the quota
				_ = s.requestRoom(ctx) // status shows a stream that stays too small
				askedAt, askedWith = time.Now(), usage.Limit
			}
			ctxtime.Sleep(ctx, 2*pollInterval)
		}
	}
}

// reportIfFull has the registry record that the stream is full. Only a purge empties the stream, so a
// call before each purge notices however short a time it was full.
func (s *sources) reportIfFull(ctx context.Context, info *jetstream.StreamInfo) {
	usage := reserve.Source(reserve.UsageOf(info))
	if !usage.IsFull() || time.Since(s.reportedFull) < custom.LossInterval {
		return
	}

	s.reportedFull = time.Now()
	s.log.Warn("the stream of the function's subjects is full, and refuses messages", "stream", s.stream, "limit", usage.Limit)
	if err := s.requestRoom(ctx); err != nil {
		s.unrecordedFull.Store(new(s.now()))
	}
}

// losses describes a recent time at which the stream was full, if the registry has not recorded it.
func (s *sources) losses() []string {
	at := s.unrecordedFull.Load()
	if at == nil || s.now().Sub(*at) > custom.LossLifetime {
		return nil
	}
	return []string{fmt.Sprintf("messages on its subjects may have been lost at %s: stream %s was full", at.UTC().Format(time.RFC3339), s.stream)}
}

func (s *sources) requestRoom(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, growPatience/2)
	defer cancel()
	return s.askRegistry(ctx, custom.ServiceSubject(custom.OpGrow, s.def.Name), custom.Grow{}, nil)
}
