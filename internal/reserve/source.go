package reserve

// This file decides how a function's source stream grows. Its publishers do not wait for growth, so the
// stream keeps enough free space for what they send until a replica has started and asked for more.

const (
	// sourceHeadroom is the limit of an empty source stream.
	sourceHeadroom = 16 << 20
	// largestMessage is the size of the largest request, with an allowance for its headers.
	largestMessage = 260 << 10
)

// Source is the usage of a source stream. It has the quota of the function's bucket, and none of its own.
type Source Usage

// Wanted returns the limit that the stream should have.
func (s Source) Wanted(bucket Usage) int64 {
	if s.Limit == 0 {
		return 0
	}

	wanted := int64(sourceHeadroom)
	if s.Bytes > sourceHeadroom/16 && s.Limit-s.Bytes < sourceHeadroom+s.Bytes/2 {
		wanted = 2 * (sourceHeadroom + s.Bytes)
	}
	if bucket.Quota > 0 {
		wanted = min(wanted, bucket.Quota)
	}
	return max(s.Limit, min(wanted, max(bucket.Quota, maxShare)))
}

// Within returns a limit as close to wanted as the storage allows. Like events, waiting messages leave a
// tenth of the storage to the growth of buckets.
func (s Source) Within(wanted, storage, reserved int64) int64 {
	if storage == 0 {
		return wanted
	}
	free := reservable(storage) - reserved - storage/10
	return min(wanted, s.Limit+max(free, 0))
}

// IsFull reports whether the stream may be refusing messages. JetStream does not count its refusals.
func (s Source) IsFull() bool {
	return s.Limit > 0 && s.Limit-s.Bytes < min(largestMessage, s.Limit/4)
}
