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

// Share returns the size limit of a new stream that needs one. It and storage are in bytes.
func Share(stream string, storage int64) int64 {
	divisor := int64(20) // the bucket of a custom function
	if stream == wire.StreamEvents {
		divisor = 4
	} else if custom.IsEventStream(stream) {
		divisor = 100
	}
	return min(max(storage/divisor, 1), maxShare)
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
// or would let events take most of the space that records need. An events limit above maxShare is an
// operator's choice.
func (all Streams) Overbook(storage int64) bool {
	return all.Reserved() >= storage || slices.ContainsFunc(all, func(s Stream) bool {
		return s.Name == wire.StreamEvents && s.Limit > storage/2 && s.Limit <= maxShare
	})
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
			if share := Share(s.Name, part); s.Limit > 0 {
				fitted[i].Limit = min(s.Limit, max(share, s.Bytes+share/2))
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
