package reserve

import (
	"cmp"
	"maps"
	"strconv"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/custom"
	"muster/wire"
)

// This file decides how the streams of a custom function grow. They begin small, so that many
// functions fit the storage, and the registry raises their limits up to their quotas. It never lowers
// a limit while the function runs, because JetStream would discard whatever exceeds the new one.

// The first limits of a function's bucket and events stream, in bytes.
const (
	FirstBucketLimit = 4 << 20
	FirstEventsLimit = 2 * FirstBucketLimit
)

// How much of its bucket's limit a function's requests may fill, in percent. The rest is for timers,
// the outbox and cursors.
const (
	AddPercent    = 85 // a change that adds a record, or makes it larger
	UpdatePercent = 90 // any other change, whose revision takes space until an older one is trimmed
	DeletePercent = 98
)

// quotaKey is the entry of a stream's metadata that holds its quota in bytes.
const quotaKey = "muster.quota"

// SetQuota lets a stream grow up to the given size.
func SetQuota(config *jetstream.StreamConfig, bytes int64) {
	metadata := map[string]string{}
	maps.Copy(metadata, config.Metadata)
	metadata[quotaKey] = strconv.FormatInt(bytes, 10)
	config.Metadata = metadata
}

// QuotaMetadata returns the part of a stream's metadata that holds its quota, or nil if it has none.
func QuotaMetadata(config jetstream.StreamConfig) map[string]string {
	if quota, ok := config.Metadata[quotaKey]; ok {
		return map[string]string{quotaKey: quota}
	}
	return nil
}

// Usage is the size of one stream, in bytes. Limit and Quota are 0 for a stream without a limit.
type Usage struct {
	Bytes int64
	Limit int64 // what JetStream has reserved, and enforces
	Quota int64 // up to which Limit may grow
}

// UsageOf returns the zero value if info is nil. The quota is at least the limit, which an earlier
// release or an operator may have set.
func UsageOf(info *jetstream.StreamInfo) (u Usage) {
	if info == nil {
		return u
	}
	if u.Bytes = int64(info.State.Bytes); info.Config.MaxBytes > 0 { //nolint:gosec // no stream has 2^63 bytes
		quota, _ := strconv.ParseInt(info.Config.Metadata[quotaKey], 10, 64) // 0 if there is none
		u.Limit, u.Quota = info.Config.MaxBytes, max(quota, info.Config.MaxBytes)
	}
	return u
}

// raised returns u with a limit as close to the given one as its quota allows, and no lower than before.
func (u Usage) raised(limit int64) Usage {
	u.Limit = max(u.Limit, min(limit, u.Quota))
	return u
}

// Function is the usage of a custom function.
type Function struct{ Bucket, Events Usage }

// Wanted returns f with the limits that it should have. The bucket doubles once it is half full. The
// events stream discards its oldest events at its limit, so it stays able to copy a full bucket.
func (f Function) Wanted() Function {
	if f.Bucket.Bytes > f.Bucket.Limit/2 {
		f.Bucket = f.Bucket.raised(2 * f.Bucket.Limit)
	}
	if need := f.Events.Bytes + cmp.Or(f.Bucket.Limit, FirstBucketLimit); need > f.Events.Limit {
		f.Events = f.Events.raised(need + need/2)
	}
	return f
}

// Whole returns f with the limits that the named function gets if its replicas cannot ask for growth.
// reserved is the sum of all streams' limits, and storage is 0 if it is unknown.
func (f Function) Whole(name string, storage, reserved int64) Function {
	if storage == 0 {
		return Function{f.Bucket.raised(f.Bucket.Quota), f.Events.raised(f.Events.Quota)}
	}
	available := Available(storage, reserved-f.Bucket.Limit-f.Events.Limit)
	return Function{f.Bucket.raised(Share(wire.BucketStream(custom.Bucket(name)), available)), f.Events.raised(Share(custom.EventStream(name), available))}
}

// Within returns f with limits as close to those of wanted as the storage allows. Events only ever
// accumulate, so they leave a tenth of the storage to the growth of buckets.
func (f Function) Within(wanted Function, storage, reserved int64) Function {
	if storage == 0 {
		return wanted
	}
	free := reservable(storage) - reserved
	bucket := f.Bucket.raised(min(wanted.Bucket.Limit, f.Bucket.Limit+free))
	free -= bucket.Limit - f.Bucket.Limit
	return Function{bucket, f.Events.raised(min(wanted.Events.Limit, f.Events.Limit+free-storage/10))}
}

// Admits reports whether the storage has space for the first limits of another function. Those may
// take half of the space that growth leaves to records.
func Admits(storage, reserved int64) bool { return reserved < storage-storage/10 }
