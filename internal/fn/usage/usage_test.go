package usage

import (
	"math"
	"sort"
	"testing"
)

// stretch is a number of equal writes, each followed by deleted sequences.
type stretch struct {
	writes  int
	deleted uint64
	keys    []string
}

func TestEstimate(t *testing.T) {
	const record, request, work, timer = "k", "_req.add.k.1", "_work.a.1", "_timer.k.t"
	sizes := map[string]int{record: 600, request: 300, work: 2000, timer: 250}

	for name, layout := range map[string][]stretch{
		"a few keys":                         {{5, 3, []string{record, request, timer}}},
		"interleaved kinds":                  {{100_000, 0, []string{record, request, timer}}},
		"two old records, and requests":      {{2, 500_000_000, []string{record}}, {200_000, 1, []string{request}}},
		"sparse records, and a recent burst": {{50_000, 2000, []string{record}}, {50_000, 0, []string{work}}},
		"an import, and sparse requests":     {{100_000, 0, []string{record}}, {20_000, 500, []string{request}}},
		"an old burst between deleted ranges": {
			{3, 1_000_000, []string{record}}, {20_000, 0, []string{work}}, {1, 50_000_000, []string{record}}, {10_000, 1, []string{request}},
		},
	} {
		var all []Revision
		var sequence uint64
		want := Amounts{}
		for _, s := range layout {
			for range s.writes {
				for _, key := range s.keys {
					sequence++
					all = append(all, Revision{sequence, KindOf(key), sizes[key]})
					want[KindOf(key)] += float64(sizes[key])
				}
				sequence += s.deleted
			}
		}

		reads := 0
		got, err := Estimate(1, sequence, func(from uint64) (Revision, error) {
			reads++
			i := sort.Search(len(all), func(i int) bool { return all[i].Sequence >= from })
			if i == len(all) {
				return Revision{}, nil
			}
			return all[i], nil
		})
		if err != nil || reads > maxRuns*runLength {
			t.Errorf("%s: %d reads, %v", name, reads, err)
		}

		for kind := range want {
			if math.Abs(got[kind]/got.sum()-want[kind]/want.sum()) > 0.1 {
				t.Errorf("%s: got %v, want %v", name, got.Of(100), want.Of(100))
			}
		}
	}
}
