// Package usage estimates what fills a function's bucket from a bounded sample of its revisions. JetStream
// has no sizes by subject, and counts subjects only by listing them. Start with [Estimate].
package usage

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"

	"muster/internal/custom"
	"muster/wire"
)

// A sample consists of runs of consecutive revisions. Each run may make the server load a block from its disk.
const (
	maxRuns = 32
	// runLength spans six gaps, so that writes of one, two or three keys are all sampled evenly.
	runLength = 7
)

// Revision describes one message of the bucket.
type Revision struct {
	Sequence uint64
	Kind     string
	Bytes    int
}

// KindOf returns the kind of the last revision of a key.
func KindOf(key string) string {
	switch key[:strings.IndexByte(key, '.')+1] {
	case "":
		return wire.StoredRecords
	case custom.PendingPrefix, custom.OutboxPrefix:
		return wire.StoredWaitingWork
	case custom.TimerPrefix, custom.SchedulePrefix:
		return wire.StoredTimers
	case idempotencyPrefix, custom.DonePrefix:
		return wire.StoredIdempotency
	}
	return wire.StoredOther
}

var idempotencyPrefix = strings.TrimSuffix(wire.IdempotencyKey("", nil, ""), ".")

// Amounts holds a number of bytes for each kind.
type Amounts map[string]float64

func (a Amounts) sum() (sum float64) {
	for _, kind := range slices.Sorted(maps.Keys(a)) {
		sum += a[kind]
	}
	return sum
}

// Of divides a size in the proportions of a. The largest kind is first.
func (a Amounts) Of(bytes int64) (all []wire.StorageUse) {
	sum := a.sum()
	for kind, amount := range a {
		all = append(all, wire.StorageUse{Kind: kind, Bytes: int64(math.Round(amount / sum * float64(bytes)))})
	}

	slices.SortFunc(all, func(a, b wire.StorageUse) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Kind, b.Kind))
	})
	return all
}

// gap is a range of sequences that has not been read.
type gap struct {
	from, to    uint64  // to is excluded
	left, right Amounts // for each sequence, in the runs beside it; empty where nothing was found
}

// uncertainty is high for a gap that may hold much, and higher if its ends differ.
func (g gap) uncertainty() float64 {
	left, right := g.left.sum(), g.right.sum()
	return float64(g.to-g.from) * (max(left, right) + 2*math.Abs(left-right))
}

// Read returns the first revision from a sequence on, or the zero value.
type Read func(from uint64) (Revision, error)

// Estimate samples the sequences from first to last. It reads all revisions of a small bucket. After an error,
// it returns the estimate so far with it.
//
// Most sequences of a bucket may be deleted ones, and its contents may lie in a few narrow ranges. Each run
// therefore divides the gap that leaves the most uncertainty.
func Estimate(first, last uint64, read Read) (Amounts, error) {
	s := sampler{read: read, total: Amounts{}, gaps: []gap{{from: first, to: last + 1}}}

	var err error
	for run := 0; run < maxRuns && len(s.gaps) > 0 && err == nil; run++ {
		slices.SortStableFunc(s.gaps, func(a, b gap) int { return cmp.Compare(b.uncertainty(), a.uncertainty()) })
		g := s.gaps[0]

		switch length := g.to - g.from; {
		case run == 0 || length <= 2*runLength:
			err = s.divide(g.from)
		case run == 1:
			err = s.divide(g.to - 2*runLength)
		default:
			err = s.divide(g.from + length/2)
		}
	}

	for _, g := range s.gaps {
		for _, side := range []Amounts{g.left, g.right} {
			for kind, density := range side {
				s.total[kind] += density * float64(g.to-g.from) / 2
			}
		}
	}
	return s.total, err
}

type sampler struct {
	read  Read
	total Amounts // of the revisions that were read
	gaps  []gap
}

// divide reads a run within the first gap.
func (s *sampler) divide(start uint64) error {
	g, end := s.gaps[0], start

	var run []Revision
	for len(run) < runLength && end < g.to {
		r, err := s.read(end)
		if err != nil {
			return err
		}
		if r.Sequence == 0 || r.Sequence >= g.to {
			end = g.to
			break
		}
		run, end = append(run, r), r.Sequence+1
	}

	for _, r := range run {
		s.total[r.Kind] += float64(r.Bytes)
	}

	s.gaps = s.gaps[1:]
	if g.from < start {
		s.gaps = append(s.gaps, gap{g.from, start, g.left, densityOf(run, end-start)})
	}
	if end < g.to {
		s.gaps = append(s.gaps, gap{end, g.to, densityAfter(run), g.right})
	}
	return nil
}

// densityAfter returns the density to expect after a whole run, which may have entered a dense range halfway.
func densityAfter(run []Revision) Amounts {
	from := func(i int) Amounts { return densityOf(run[i+1:], run[len(run)-1].Sequence-run[i].Sequence) }

	whole, half := from(0), from(len(run)/2)
	if half.sum() > 100*whole.sum() {
		return half
	}
	return whole
}

func densityOf(run []Revision, sequences uint64) Amounts {
	density := Amounts{}
	for _, r := range run {
		density[r.Kind] += float64(r.Bytes) / float64(sequences)
	}
	return density
}
