package reserve

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"muster/internal/custom"
	_ "muster/internal/testing/fixedseed"
	"muster/wire"
)

const mb, gb = 1 << 20, 1 << 30

func TestFit_Events(t *testing.T) {
	for name, c := range map[string]struct{ storage, bytes, limit, want int64 }{
		"the default":                   {10 * gb, 0, 2 * gb, 2 * gb},
		"a lowered storage":             {gb, 0, 2 * gb, 256 * mb},
		"a storage that they just fit":  {2200 * mb, 0, 2 * gb, 550 * mb},
		"more events than their share":  {gb, 300 * mb, 2 * gb, 428 * mb},
		"an operator's large limit":     {10 * gb, 0, 6 * gb, 6 * gb},
		"an operator's small limit":     {gb, 0, mb, mb},
		"an operator's lack of a limit": {gb, 0, -1, -1},
	} {
		if got := (Streams{{wire.StreamEvents, c.bytes, c.limit}}).Fit(c.storage)[0].Limit; got != c.want {
			t.Errorf("%s: limit %d, want %d", name, got, c.want)
		}
	}
}

func TestFit_KeepsAllDataWithinTheStorage(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		names := []string{wire.StreamEvents}
		for i := range rapid.IntRange(0, 40).Draw(t, "functions") {
			names = append(names, wire.BucketStream(custom.Bucket(fmt.Sprint("f", i))), custom.EventStream(fmt.Sprint("f", i)))
		}
		var all Streams
		for _, name := range names {
			limit := Share(name, 100*gb)
			all = append(all, Stream{name, rapid.Int64Range(0, limit).Draw(t, "bytes"), limit})
		}
		storage := all.Bytes() + rapid.Int64Range(1000, 10*gb).Draw(t, "free")
		fitted := all.Fit(storage)
		if err := all.Check(storage); err != nil || fitted.Reserved() >= storage {
			t.Fatalf("%d of %d bytes are reserved: %v", fitted.Reserved(), storage, err)
		}
		for i, s := range fitted {
			if s.Limit < max(s.Bytes, 1) || s.Limit > all[i].Limit {
				t.Fatalf("%+v has become %+v", all[i], s)
			}
		}
	})
}
