package resolve

import (
	"time"

	"muster/functions/resolve/machine"
)

// cachedAnswer is the answer to a lookup together with its JSON encoding. An answer states the age
// of its data in whole milliseconds, so it stays accurate for one millisecond. Lookups reuse it for
// that long, provided that the service's data has not changed.
type cachedAnswer struct {
	machine.Answer
	input      view // the data that the answer was computed from
	computedAt time.Time
	json       []byte
}

// AppendJSON implements [runtime.Appender].
func (c *cachedAnswer) AppendJSON(b []byte) []byte { return append(b, c.json...) }

// answerFor returns the lookup answer for s, this process's in-memory view of a service. It returns
// the cached answer if that is reusable, and otherwise computes one with [machine.Evaluate] and
// caches it. The cache is bypassed if d reports that the view may be stale.
func (f *function) answerFor(s view, d machine.Staleness, now time.Time) (*cachedAnswer, error) {
	key := []byte(s.service)
	if cached, ok := f.answerCache.Get(key); ok && d.Why == nil && now.Sub(cached.computedAt).Abs() < time.Millisecond && cached.input.identical(s) {
		return cached, nil
	}
	a, err := machine.Evaluate(s.snapshot(), d, now)
	if err != nil {
		return nil, err
	}
	cached := &cachedAnswer{Answer: a, input: s, computedAt: now, json: a.AppendJSON(nil)}
	if d.Why == nil {
		f.answerCache.Put(key, cached)
	}
	return cached, nil
}
