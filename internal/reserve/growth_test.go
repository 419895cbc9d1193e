package reserve

import (
	"testing"

	"github.com/nats-io/nats.go/jetstream"
	"pgregory.net/rapid"

	"muster/internal/testing/property"
)

func newFunction() Function {
	return Function{Usage{0, FirstBucketLimit, 500 * mb}, Usage{0, FirstEventsLimit, 100 * mb}}
}

func TestUsageOf(t *testing.T) {
	for name, c := range map[string]struct{ limit, quota, want int64 }{
		"a growing stream":         {4 * mb, 500 * mb, 500 * mb},
		"a released stream":        {500 * mb, 0, 500 * mb},
		"a limit raised by hand":   {gb, 500 * mb, gb},
		"a limit removed manually": {-1, 500 * mb, 0},
	} {
		info := &jetstream.StreamInfo{Config: jetstream.StreamConfig{MaxBytes: c.limit}}
		if c.quota > 0 {
			SetQuota(&info.Config, c.quota)
		}
		if got := UsageOf(info); got.Quota != c.want || got.Limit != max(c.limit, 0) {
			t.Errorf("%s: %+v, want the quota %d", name, got, c.want)
		}
	}
}

func TestWanted(t *testing.T) {
	for name, c := range map[string]struct {
		bucket, events         Usage
		wantBucket, wantEvents int64
	}{
		"a new function":      {Usage{0, 4 * mb, gb}, Usage{0, 8 * mb, gb}, 4 * mb, 8 * mb},
		"a half-full bucket":  {Usage{3 * mb, 4 * mb, gb}, Usage{4 * mb, 8 * mb, gb}, 8 * mb, 18 * mb},
		"one busy key":        {Usage{mb, 4 * mb, gb}, Usage{6 * mb, 8 * mb, gb}, 4 * mb, 15 * mb},
		"close to the quotas": {Usage{3 * mb, 4 * mb, 5 * mb}, Usage{7 * mb, 8 * mb, 9 * mb}, 5 * mb, 9 * mb},
		"no limits":           {Usage{Bytes: gb}, Usage{Bytes: gb}, 0, 0},
	} {
		if got := (Function{c.bucket, c.events}).Wanted(); got.Bucket.Limit != c.wantBucket || got.Events.Limit != c.wantEvents {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func TestWhole_IsWhatAReleasedFunctionGets(t *testing.T) {
	f := Function{Usage{0, FirstBucketLimit, 512 * mb}, Usage{0, FirstEventsLimit, 102 * mb}}
	reserved := builtIn(10*gb).Reserved() + FirstBucketLimit + FirstEventsLimit
	if got := f.Whole("f", 10*gb, reserved); got.Bucket.Limit != 512*mb || got.Events.Limit != 102*mb {
		t.Errorf("the first function gets %+v", got)
	}
	if got := f.Whole("f", 10*gb, 7*gb); got.Bucket.Limit > 160*mb || got.Bucket.Limit < 150*mb {
		t.Errorf("a later function gets %+v", got)
	}
}

// 200 functions start in the default storage, and then fill whatever they get, in any order.
func TestWithin_GrowthLeavesAFifth(t *testing.T) {
	const storage = 10 * gb
	property.Check(t, func(t *rapid.T) {
		reserved, all := builtIn(storage).Reserved(), make([]Function, 200)
		for i := range all {
			if !Admits(storage, reserved) {
				t.Fatalf("function %d is refused", i)
			}
			all[i], reserved = newFunction(), reserved+FirstBucketLimit+FirstEventsLimit
		}
		grow := func(f *Function) {
			grown := f.Within(f.Wanted(), storage, reserved)
			reserved += grown.Bucket.Limit - f.Bucket.Limit + grown.Events.Limit - f.Events.Limit
			if b, e := grown.Bucket, grown.Events; reserved > reservable(storage) || b.Limit < f.Bucket.Limit || e.Limit < f.Events.Limit || b.Limit > b.Quota || e.Limit > e.Quota {
				t.Fatalf("%+v has become %+v, with %d bytes reserved", *f, grown, reserved)
			}
			*f = grown
		}
		for i := range 10 * len(all) {
			f := &all[i%len(all)]
			f.Events.Bytes = f.Events.Limit
			grow(f)
		}
		for range 8 {
			all[0].Bucket.Bytes = all[0].Bucket.Limit
			grow(&all[0])
		}
		if all[0].Bucket.Limit != all[0].Bucket.Quota {
			t.Fatalf("events have taken the space of a bucket: %+v", all[0])
		}
		for _, i := range rapid.SliceOfN(rapid.IntRange(0, 20), 100, 200).Draw(t, "order") {
			all[i].Bucket.Bytes = all[i].Bucket.Limit
			grow(&all[i])
		}
	})
}

func TestEventsGrowBesideABucketWithoutALimit(t *testing.T) {
	unlimited := Function{Events: Usage{Bytes: 7 << 20, Limit: 8 << 20, Quota: 100 << 20}}
	if got := unlimited.Wanted(); got.Events.Limit <= unlimited.Events.Limit || got.Bucket.Limit != 0 {
		t.Errorf("got %+v", got)
	}
}
