// Package scan reads consecutive messages of a stream. [Read] sends one request for each, several at
// a time, and so needs no JetStream consumer. [Pull] is for users that may create one.
package scan

import (
	"context"
	"sync"

	"muster/wire"
)

// Next returns the first matching message with a sequence above after. Its Revision is 0 if there
// is none.
type Next func(ctx context.Context, after uint64) (wire.Revision, error)

const (
	defaultSegments = 16 // concurrent requests
	minSpan         = 8  // sequences in a segment
	maxSpan         = 128
	segmentBytes    = 1 << 20
)

// Read returns the first matching messages after a sequence, in order and without gaps. It returns
// none if there are none, and otherwise at least one. last estimates the stream's last sequence.
//
// A stream's leader that was just elected or deposed may lack the latest messages. A reply with a
// message proves that no earlier one matches, but a reply without one proves nothing, so the result
// ends there.
func Read(ctx context.Context, next Next, after, last uint64) ([]wire.Revision, error) {
	return ReadWith(ctx, next, after, last, defaultSegments)
}

// ReadWith is like [Read], with the given number of concurrent requests.
func ReadWith(ctx context.Context, next Next, after, last, segments uint64) ([]wire.Revision, error) {
	first, err := next(ctx, after)
	if err != nil || first.Revision == 0 {
		return nil, err
	}
	all := []wire.Revision{first}
	if last <= first.Revision {
		return all, nil
	}
	remaining := last - first.Revision
	span := min(max(remaining/segments+1, minSpan), maxSpan)
	parts := make([]segment, min((remaining+span-1)/span, segments))
	var reading sync.WaitGroup
	for i := range parts {
		from := first.Revision + uint64(i)*span
		reading.Go(func() { parts[i] = readSegment(ctx, next, from, from+span) })
	}
	reading.Wait()
	for _, p := range parts {
		if all = append(all, p.messages...); !p.complete {
			break
		}
	}
	return all, nil
}

// segment holds the messages in a range of sequences.
type segment struct {
	messages []wire.Revision
	complete bool // the range holds no other message
}

// readSegment reads the range (after, last]. An error only ends the segment: the caller gets it
// from its next Read if it persists.
func readSegment(ctx context.Context, next Next, after, last uint64) (s segment) {
	for bytes := 0; after < last; {
		if bytes > segmentBytes {
			return s
		}
		m, err := next(ctx, after)
		if err != nil || m.Revision == 0 {
			return s
		}
		if after, bytes = m.Revision, bytes+len(m.Value); after <= last {
			s.messages = append(s.messages, m)
		}
	}
	s.complete = true
	return s
}
