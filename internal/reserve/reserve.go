// Package reserve divides the storage among the streams that have a size limit. JetStream reserves
// each such limit in full, and refuses to work with reservations that exceed its storage.
package reserve

import (
	"fmt"
	"slices"

	"muster/internal/custom"
	"muster/wire"
)

// maxShare bounds the limit of a new stream, in bytes.
const maxShare = 2 << 30

// capped holds the percentage of the storage for each built-in stream, besides the events, that a user
// can grow without permission to change declarations, racks or rollouts. Without a limit, such a user
// could take the storage that those records need.
var capped = map[string]int64{
	wire.StreamDead:                         4, // above the triggers' share, because a restore moves them here
	wire.StreamTriggers:                     3,
	wire.BucketStream(wire.BucketServices):  5,
	wire.BucketStream(wire.BucketReported):  2,
	wire.BucketStream(wire.BucketBackends):  1,
	wire.BucketStream(wire.BucketResolved):  1,
	wire.BucketStream(wire.BucketSleds):     1,
	wire.BucketStream(wire.BucketFunctions): 1,
}

// IsCapped reports whether a stream gets a size limit if, and only if, the storage's size is known.
// The events and the streams of custom functions always get one.
func IsCapped(stream string) bool { return capped[stream] > 0 }

// Share returns the size limit of a new stream that needs one. It and storage are in bytes.
func Share(stream string, storage int64) int64 {
	percent := int64(5) // the bucket of a custom function
	switch {
	case IsCapped(stream):
		percent = capped[stream]
	case stream == wire.StreamEvents:
		percent = 25
	case custom.IsEventStream(stream):
		percent = 1
	}
	return min(max(min(storage, 100*maxShare)*percent/100, 1), maxShare)
}

// reservable returns how much of the storage all limits together should take. The rest is for records.
func reservable(storage int64) int64 { return storage - storage/5 }

// Available returns the storage of which a new stream gets its [Share], given the bytes that others
// have reserved. It shrinks as they approach four fifths of the storage, so that many custom functions
// get smaller limits instead of the space of records. It stays large enough for a usable limit.
func Available(storage, reserved int64) int64 {
	return min(storage, max(3*(reservable(storage)-reserved), storage/20))
}

// Stream is one copy of a stream.
type Stream struct {
	Name  string
	Bytes int64
	Limit int64 // 0 or less for none
}

// Streams are all the streams that share a storage.
type Streams []Stream

// Bytes returns the size of the streams' messages.
func (all Streams) Bytes() (sum int64) {
	for _, s := range all {
		sum += s.Bytes
	}
	return sum
}

// Reserved returns the sum of the streams' limits.
func (all Streams) Reserved() (sum int64) {
	for _, s := range all {
		sum += max(s.Limit, 0)
	}
	return sum
}

// Overbook reports whether the limits were made for a larger storage: they leave nothing to reserve,
// or would let the built-in streams take most of the space that records need. A limit above maxShare is
// an operator's choice.
func (all Streams) Overbook(storage int64) bool {
	var events, others int64
	for _, s := range all {
		switch {
		case s.Limit <= 0 || s.Limit > maxShare:
		case s.Name == wire.StreamEvents:
			events = s.Limit
		case IsCapped(s.Name):
			others += s.Limit
		}
	}
	return all.Reserved() >= storage || events > storage/2 || events+others > reservable(storage)
}

// Cap returns the streams with a limit for each capped one that has none, because an earlier release
// created it. A limit exceeds its stream's contents, so no message is lost. A stream stays without
// one if the storage cannot reserve it.
func (all Streams) Cap(storage int64) Streams {
	result := slices.Clone(all)
	for i, s := range all {
		if limit := s.limitWithin(storage); IsCapped(s.Name) && s.Limit <= 0 && result.Reserved()+limit < storage {
			result[i].Limit = limit
		}
	}
	return result
}

// limitWithin returns the stream's share of the storage, or more if its messages need space to grow.
func (s Stream) limitWithin(storage int64) int64 {
	share := Share(s.Name, storage)
	return max(share, s.Bytes+share/2)
}

// Fit returns the streams with limits that suit the storage. If they overbook it, each limit is
// lowered to the stream's share, or to an equal fraction of it if there are too many streams. No limit
// is lowered below its stream's contents, so no message is lost.
func (all Streams) Fit(storage int64) Streams {
	fitted := slices.Clone(all)
	if !all.Overbook(storage) {
		return fitted
	}
	for part := storage; ; part = part * 9 / 10 {
		for i, s := range all {
			if s.Limit > 0 {
				fitted[i].Limit = min(s.Limit, s.limitWithin(part))
			}
		}
		if fitted.Reserved() < storage || part == 0 {
			return fitted
		}
	}
}

// Check fails if the streams' messages exceed the storage. The error continues a sentence about their
// source, and advises a size with space for changes.
func (all Streams) Check(storage int64) error {
	bytes := all.Bytes()
	if bytes <= storage {
		return nil
	}
	inMB := func(bytes int64) int64 { return (bytes + 1<<20 - 1) >> 20 }
	return fmt.Errorf("needs %dMB, and --max-file-store is %dMB; nothing was changed. To leave space for changes, use --max-file-store %dMB or more",
		inMB(bytes), storage>>20, inMB(bytes+bytes/3))
}
