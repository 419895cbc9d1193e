package pending

import (
	"strconv"
	"strings"
	"sync"
	"time"

	"muster/internal/custom"
)

// This file groups pending keys into segments. A finished key leaves a marker, and a single server syncs its
// disk for each message that expires. One purge removes the markers of a whole segment instead, once all of
// its keys have finished.

const (
	// SegmentSize is the most keys in a segment.
	SegmentSize = 256
	// MarkerTTL removes the markers of a segment that one key holds up.
	MarkerTTL = 10 * time.Minute
)

// Namer makes pending keys. A segment's keys have the same route, so that they tend to finish together. The
// zero value is ready, and safe for concurrent use.
type Namer struct {
	mu   sync.Mutex
	open map[Route]openSegment
}

type openSegment struct {
	prefix string
	used   int
}

// Next returns an unused key. newID must return a unique token.
func (n *Namer) Next(route Route, newID func() string) string {
	n.mu.Lock()
	defer n.mu.Unlock()

	s := n.open[route]
	if s.used%SegmentSize == 0 {
		s = openSegment{prefix: custom.PendingPrefix + newID() + "."}
	}
	s.used++

	if n.open == nil {
		n.open = map[Route]openSegment{}
	}
	n.open[route] = s
	return s.prefix + strconv.Itoa(s.used)
}

// segment counts the revisions of a segment that the index has seen.
type segment struct {
	unfinished int
	markers    int
	last       uint64
}

func segmentOf(key string) string { return key[:strings.LastIndexByte(key, '.')+1] }

// Purge describes markers that can be removed: the revisions up to Through of the keys that match Filter.
type Purge struct {
	Filter  string
	Through uint64
}

// Purges returns what can be removed now, and the number of those markers.
func (x *Index) Purges() (all []Purge, markers int) {
	var last uint64
	for prefix, s := range x.segments {
		if s.unfinished == 0 {
			all = append(all, Purge{prefix + "*", s.last})
			markers += s.markers
			last = max(last, s.last)
		}
	}

	if len(all) > 1 && len(x.items) == 0 {
		return []Purge{{custom.PendingKeys, last}}, markers
	}
	return all, markers
}

// Purged records that p has been carried out.
func (x *Index) Purged(p Purge) {
	forget := func(prefix string) {
		if s := x.segments[prefix]; s != nil && s.unfinished == 0 && s.last <= p.Through {
			delete(x.segments, prefix)
		}
	}

	if p.Filter != custom.PendingKeys {
		forget(segmentOf(p.Filter))
		return
	}
	for prefix := range x.segments {
		forget(prefix)
	}
}
