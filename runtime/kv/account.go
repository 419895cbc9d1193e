package kv

import (
	"context"
	"fmt"
	"strings"
	"sync"

	"golang.org/x/sync/semaphore"

	"muster/runtime/internal/events"
	"muster/runtime/link"
	"muster/runtime/spec"
	"muster/wire"
)

// Account holds the buckets and streams that this process uses in its JetStream account. Until the
// connection closes, one goroutine for each of them polls the server to check that it exists, is
// usable and has the expected settings.
type Account struct {
	link     *link.Link
	replicas int      // JetStream replicas of the streams that this process creates
	capacity capacity // the server's storage limit

	mu      sync.Mutex
	buckets map[string]*Bucket
	streams map[string]*Stream
}

// NewAccount returns an Account on the NATS connection l. Streams that it creates have the given
// number of JetStream replicas.
func NewAccount(l *link.Link, replicas int) *Account {
	return &Account{
		link: l, replicas: replicas, buckets: map[string]*Bucket{}, streams: map[string]*Stream{},
		capacity: capacity{lock: semaphore.NewWeighted(1)},
	}
}

// Link returns the account's NATS connection.
func (a *Account) Link() *link.Link { return a.link }

// Poll triggers an immediate poll of every bucket and stream. It does not wait for the results.
func (a *Account) Poll() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, bucket := range a.buckets {
		bucket.Poll()
	}
	for _, stream := range a.streams {
		stream.Poll()
	}
}

// eventSource returns the state of a bucket as a source of the events stream. It returns nil if
// this process does not use the bucket.
func (a *Account) eventSource(name string) *events.Source {
	a.mu.Lock()
	defer a.mu.Unlock()
	if bucket := a.buckets[name]; bucket != nil {
		return bucket.events
	}
	return nil
}

// Bucket returns the Bucket for spec. The first call starts polling the bucket. A poll creates a
// missing bucket if spec and the NATS user's permissions allow that. Later calls return the same
// value.
func (a *Account) Bucket(spec spec.BucketSpec) *Bucket {
	return getOrStart(a, a.buckets, spec.Name, func() *Bucket { return newBucket(a, spec) })
}

// Stream returns the Stream for spec. The first call starts polling the stream. A poll creates a
// missing stream if the NATS user has permission. Later calls return the same value.
func (a *Account) Stream(spec spec.StreamSpec) *Stream {
	return getOrStart(a, a.streams, spec.Name, func() *Stream { return newStream(a, spec) })
}

// getOrStart returns the named entry of handles, which is a.buckets or a.streams. If there is none,
// it creates the entry and starts its polling goroutine.
func getOrStart[H interface{ monitor() }](a *Account, handles map[string]H, name string, create func() H) H {
	a.mu.Lock()
	defer a.mu.Unlock()
	h, ok := handles[name]
	if !ok {
		h = create()
		handles[name] = h
		a.link.Work.Go(h.monitor)
	}
	return h
}

// Use records how a function uses a bucket, and waits until the bucket has been polled once. A nil
// result does not mean that the bucket is usable.
func (a *Account) Use(ctx context.Context, use spec.Use) error {
	k := a.Bucket(use.Bucket)
	if use.Writes {
		k.owned.Store(true)
	}
	if use.Views {
		k.usesCachedReads.Store(true) // the function needs cached reads
	}
	k.declared.Store(true) // from now on, reads are cached only if usesCachedReads is set
	if use.Eventful() {    // the function's writes are copied to the events stream
		k.events.EnableRepair() // let this process repair the copying if it breaks; repairs write to the bucket
	}
	select {
	case <-k.polled:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for the first poll of bucket %s: %w", use.Bucket.Name, ctx.Err())
	}
}

// condition is the part of a poll result that buckets and streams have in common.
type condition struct {
	err        *wire.Error // why the bucket or stream is unusable; nil if it is usable
	mismatches []string    // how its settings differ from the expected ones
}

// logChange logs the difference between two consecutive polls. kind is "bucket" or "stream".
func (a *Account) logChange(kind, name string, old, current condition) {
	switch {
	case a.link.Closing.Err() != nil: // the poll was interrupted by shutdown, so its result is meaningless
		return
	case a.link.LogIfOutdated(current.err): // the NATS server is too old; logged once, not per bucket or stream
	case current.err != nil && (old.err == nil || old.err.Details["reason"] != current.err.Details["reason"]):
		a.link.Log.Warn(kind+" unusable", kind, name, "reason", current.err.Details["reason"], "cause", current.err) //nolint:sloglint // kind is one of two constants
	case current.err == nil && old.err != nil:
		a.link.Log.Info(kind+" usable", kind, name) //nolint:sloglint // kind is one of two constants
	}
	if all := strings.Join(current.mismatches, "; "); all != "" && all != strings.Join(old.mismatches, "; ") {
		a.link.Log.Warn(kind+" has unexpected settings; leaving them unchanged", kind, name, "differences", all) //nolint:sloglint // kind is one of two constants
	}
}

// check returns the /readyz entry of the bucket or stream. The check fails if c.err is set or any
// setting differs.
func (c condition) check(name string) spec.Check {
	switch {
	case c.err != nil:
		return spec.Check{Name: name, Detail: fmt.Sprintf("%s: %s", c.err.Details["reason"], c.err.Message)}
	case len(c.mismatches) > 0:
		return spec.Check{Name: name, Detail: "exists with unexpected settings, which were left unchanged: " + strings.Join(c.mismatches, "; ")}
	}
	return spec.Check{Name: name, OK: true}
}
