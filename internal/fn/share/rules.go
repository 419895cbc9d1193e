package share

import "time"

// This file holds the decisions, as pure functions.

// fill is how full the triggers stream is.
type fill struct {
	bytes, messages int64
	limit           int64 // in bytes; 0 or less for none
}

// admits reports whether a queue that holds the given bytes may add a message of the given size.
//
// Three quarters of the stream are a pool, and a queue may hold half as much as is free there. One
// queue thus gets a quarter of the stream, and each further backlog leaves room for the next. Another
// eighth is for queues that keep up with their work. The last eighth is the fleet's.
func (f fill) admits(held, size int64) bool {
	if f.limit <= 0 {
		return true
	}

	after := f.bytes + size
	if f.isLittle(held) {
		return after <= f.limit-f.limit/8
	}
	return 2*(held+size) <= f.limit-f.limit/4-after
}

// isLittle reports whether a queue that holds the given bytes counts as having no backlog.
func (f fill) isLittle(held int64) bool { return held <= f.limit/256 }

// stride is how many bytes a publisher may add before it measures the stream again. It bounds the
// error of publishers that do not know of each other.
func (f fill) stride() int64 {
	if f.limit <= 0 {
		return 64 * maxRoundBytes
	}
	return f.limit / 64
}

// round returns how many of the messages with the given sizes a queue may publish at once.
func (f fill) round(held int64, sizes []int64) int {
	var total int64
	for i, size := range sizes {
		total += size
		if !f.admits(held, size) || i > 0 && total > min(f.stride(), maxRoundBytes) {
			return i
		}
		f.bytes += size
		held += size
	}
	return len(sizes)
}

// backlog estimates what one queue holds, because JetStream counts its messages but not their bytes.
// The estimate is never too low, unless others publish larger messages than this process does.
type backlog struct {
	bytes, messages int64
	largest         int64 // message since the queue was last empty
}

// plus returns b with one more message.
func (b backlog) plus(size int64) backlog {
	return backlog{b.bytes + size, b.messages + 1, max(b.largest, size)}
}

// counted returns b corrected by a count of its messages. next is the size of the message to publish.
func (b backlog) counted(messages, next int64, stream fill) backlog {
	if messages == 0 {
		return backlog{}
	}
	if messages == stream.messages {
		return backlog{stream.bytes, messages, max(b.largest, stream.bytes/messages)}
	}

	if b.largest == 0 {
		b.largest = next
	}
	ofOthers := max(messages-b.messages, 0)
	bytes := min(b.bytes+ofOthers*b.largest, messages*b.largest, stream.bytes)
	return backlog{bytes, messages, b.largest}
}

const (
	minWindow     = 2
	maxWindow     = 128
	maxRoundBytes = 1 << 20
	// roundTime is how long one round may keep the stream busy, and so delay other publishers.
	roundTime = 100 * time.Millisecond
)

// window is the number of messages in a round. It follows the speed at which the stream stores them.
type window struct {
	size    int
	fastest time.Duration // of all rounds; it stands for the network's latency
}

// after returns the window that follows a round of the given messages and duration.
func (w window) after(messages int, took time.Duration) window {
	took = max(took, time.Microsecond)
	if w.fastest == 0 || took < w.fastest {
		w.fastest = took
	}

	allowed := w.fastest + roundTime
	fits := int(time.Duration(messages) * allowed / took)
	if took <= allowed {
		fits = max(w.size, min(fits+1, 2*messages))
	}
	w.size = min(max(fits, minWindow), maxWindow)
	return w
}
