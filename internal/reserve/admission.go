package reserve

// This file decides which changes fit a function's bucket. Work that has been accepted must be able to
// finish, so each kind of change leaves space to the kinds that come after it: a request leaves space to its
// sends, those leave space to their own sends, and all leave space to the work that frees some.

const (
	// finishPercent is for queued work that makes a record larger, and queues nothing more.
	finishPercent = 96
	// PendingPercent is how much of the quota the pending keys may take before requests can add no more.
	PendingPercent = 50
	// minLoad is the least that a pending key counts. It stands for the memory that a replica needs for it.
	minLoad = 1024
)

// Load returns what a pending key with a value of the given size counts towards [PendingPercent], in bytes.
func Load(size int) int64 { return int64(max(size, minLoad)) }

// Amount is space in a bucket, in bytes.
type Amount struct {
	Bytes int64
	Load  int64 // of pending keys; see [Load]
}

// Plus returns the sum of a and b.
func (a Amount) Plus(b Amount) Amount { return Amount{a.Bytes + b.Bytes, a.Load + b.Load} }

// Minus returns the difference of a and b.
func (a Amount) Minus(b Amount) Amount { return Amount{a.Bytes - b.Bytes, a.Load - b.Load} }

// Demand is the space that one change needs. Its Load is the part that exceeds that of the key it finishes.
type Demand struct {
	Amount
	Grows   bool // it adds a record, or makes one larger
	Deletes bool // it deletes a record
	Depth   int  // 0 for work from outside; otherwise the number of steps that have led to it
}

// Outcome returns the demand of replacing a call's pending key with its outcome; the sizes are those of their
// values. Large outcomes must leave space to the ops that apply them. One that can wait in memory therefore gets
// no more than a request, and its wait holds back further calls.
func Outcome(callSize, size int, canWait bool) Demand {
	d := Demand{Amount: Amount{Bytes: int64(size)}}
	switch added := Load(size) - Load(callSize); {
	case added <= minLoad && !canWait, added <= 0: // a dead letter is a little larger than its call
		d.Grows, d.Depth = size > callSize, 1
	case canWait:
		d.Load = added
	}
	return d
}

// Percent returns how much of the bucket's limit the change may fill.
func (d Demand) Percent() int64 {
	switch {
	case d.Deletes:
		return DeletePercent
	case d.Depth == 0 && (d.Grows || d.Load > 0):
		return AddPercent
	case d.Depth == 0:
		return UpdatePercent
	case d.Load > 0:
		return min(UpdatePercent+2*int64(d.Depth-1), finishPercent-1)
	case d.Grows:
		return finishPercent
	}
	return DeletePercent
}

// FitsBytes reports whether the change fits a bucket that holds used. A limit of 0 is none.
func (d Demand) FitsBytes(used Amount, limit int64) bool {
	return limit == 0 || used.Bytes+d.Bytes <= limit*d.Percent()/100
}

// FitsLoad reports whether the pending keys stay within their share of the quota. That share rises with the
// depth, so a tree of sends that is too wide for it is worked off branch by branch.
func (d Demand) FitsLoad(used Amount, quota int64) bool {
	return quota == 0 || d.Load <= 0 || d.Deletes || used.Load+d.Load <= quota*d.LoadPercent()/100
}

// LoadPercent returns how much of the quota the pending keys may take after the change.
func (d Demand) LoadPercent() int64 {
	const wideSteps, maxDepth = 4, 17
	return int64(PendingPercent + 4*min(d.Depth, wideSteps) + min(d.Depth, maxDepth))
}
