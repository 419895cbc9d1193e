package resolve

import (
	"time"

	"muster/functions/resolve/machine"
)

// cachedAnswer is the answer to a service discovery lookup together with its JSON encoding. An
// answer states the age of its data in milliseconds, so lookups reuse it for one millisecond,
// provided that the service's data has not changed.
type cachedAnswer struct {
	machine.Answer
	input      view // the data that the answer was computed from
	computedAt time.Time
	json       []byte
}

// AppendJSON implements [runtime.Appender].
func (c *cachedAnswer) AppendJSON(b []byte) []byte { return append(b, c.json...) }

// answerFor returns the lookup answer for s, this process's in-memory view of a service. d.Why is
// non-nil if that view may be out of date, and the cache is then neither read nor written.
// Otherwise answerFor caches the answer that [machine.Judge] computes.
func (f *function) answerFor(s view, d machine.Doubt, now time.Time) (*cachedAnswer, error) {
	key := []byte(s.service)
	if cached, ok := f.answerCache.Get(key); ok && d.Why == nil && now.Sub(cached.computedAt).Abs() < time.Millisecond && cached.input.identical(s) {
		return cached, nil
	}
	a, err := machine.Judge(s.snapshot(), d, now)
	if err != nil {
		return nil, err
	}
	cached := &cachedAnswer{Answer: a, input: s, computedAt: now, json: a.AppendJSON(nil)}
	if d.Why == nil {
		f.answerCache.Put(key, cached)
	}
	return cached, nil
}
