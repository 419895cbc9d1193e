package reserve

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"muster/internal/custom"
	"muster/internal/testing/property"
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
	property.Check(t, func(t *rapid.T) {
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

func TestCap(t *testing.T) {
	for name, c := range map[string]struct {
		stream Stream
		want   int64
	}{
		"an empty stream":         {Stream{wire.StreamDead, 0, -1}, 40 * mb},
		"more than its share":     {Stream{wire.StreamDead, 100 * mb, -1}, 120 * mb},
		"more than is unreserved": {Stream{wire.StreamDead, 800 * mb, -1}, -1},
		"an operator's limit":     {Stream{wire.StreamDead, 0, mb}, mb},
		"declarations":            {Stream{wire.BucketStream(wire.BucketWanted), 0, -1}, -1},
	} {
		if got := (Streams{c.stream, {wire.StreamEvents, 0, 250 * mb}}).Cap(1000 * mb)[0].Limit; got != c.want {
			t.Errorf("%s: limit %d, want %d", name, got, c.want)
		}
	}
}

func builtIn(storage int64) Streams {
	all := Streams{{wire.StreamEvents, 0, Share(wire.StreamEvents, storage)}}
	for name := range capped {
		all = append(all, Stream{name, 0, Share(name, storage)})
	}
	return all
}

func TestFit_LeavesAFifthOfALoweredStorage(t *testing.T) {
	for storage := int64(gb); storage <= 10*gb; storage += gb / 4 {
		if reserved := builtIn(10 * gb).Fit(storage).Reserved(); reserved > reservable(storage) {
			t.Errorf("%d of %d bytes are reserved", reserved, storage)
		}
	}
}

func TestAvailable_FunctionsLeaveAFifth(t *testing.T) {
	reserved := builtIn(10 * gb).Reserved()
	for range 20 {
		for _, name := range []string{wire.BucketStream(custom.Bucket("f")), custom.EventStream("f")} {
			reserved += Share(name, Available(10*gb, reserved))
		}
	}
	if reserved > 8*gb {
		t.Errorf("20 functions bring the reservations to %d bytes", reserved)
	}
}
