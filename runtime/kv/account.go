package kv

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"

	"muster/runtime/link"
	"muster/runtime/spec"
	"muster/wire"
)

// Account is what this process uses of its JetStream account.
type Account struct {
	link     *link.Link
	replicas int         // of what is made here
	copied   atomic.Bool // the events stream has several copies, so that its leader may change
	capacity capacity

	mu      sync.Mutex
	buckets map[string]*Bucket
	streams map[string]*Stream
}

func NewAccount(l *link.Link, replicas int) *Account {
	return &Account{
		link: l, replicas: replicas, buckets: map[string]*Bucket{}, streams: map[string]*Stream{},
		capacity: capacity{mu: make(requestLock, 1)},
	}
}

// Link is the connection to it.
func (a *Account) Link() *link.Link { return a.link }

// Look makes every bucket and stream be looked at now.
func (a *Account) Look() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, bucket := range a.buckets {
		bucket.Look()
	}
	for _, stream := range a.streams {
		stream.Look()
	}
}

// known is a bucket that this process uses; nil for another.
func (a *Account) known(bucket string) *Bucket {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.buckets[bucket]
}

// Bucket follows a bucket and makes it if it is absent and may be made. The same bucket is returned every time.
func (a *Account) Bucket(spec spec.BucketSpec) *Bucket {
	a.mu.Lock()
	defer a.mu.Unlock()
	if bucket := a.buckets[spec.Name]; bucket != nil {
		return bucket
	}
	bucket := newBucket(a, spec)
	a.buckets[spec.Name] = bucket
	a.link.Work.Go(bucket.follow)
	return bucket
}

// Stream follows a stream and makes it if it is absent and may be made. The same one is returned every time.
func (a *Account) Stream(spec spec.StreamSpec) *Stream {
	a.mu.Lock()
	defer a.mu.Unlock()
	if s := a.streams[spec.Name]; s != nil {
		return s
	}
	s := newStream(a, spec)
	a.streams[spec.Name] = s
	a.link.Work.Go(s.follow)
	return s
}

// Use follows a bucket for a function, and returns once it was looked at.
func (a *Account) Use(ctx context.Context, use spec.Use) error {
	k := a.Bucket(use.Bucket)
	if use.Views {
		k.viewed.Store(true)
	}
	k.used.Store(true)
	if use.Eventful() {
		k.lineup.written.Store(true)
	}
	select {
	case <-k.first:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("look at bucket %s: %w", use.Bucket.Name, ctx.Err())
	}
}

// found is how a look has found something that is made here if it is absent.
type found struct {
	err     *wire.Error // why it cannot be used
	differs []string    // settings that are not ours
}

// report logs what has changed since the last look.
func (a *Account) report(kind, name string, old, now found) {
	switch {
	case a.link.Closing.Err() != nil: // the look was cut short, which says nothing
		return
	case a.link.TellsOutdated(now.err):
	case now.err != nil && (old.err == nil || old.err.Details["reason"] != now.err.Details["reason"]):
		a.link.Log.Warn(kind+" unusable", kind, name, "reason", now.err.Details["reason"], "cause", now.err) //nolint:sloglint // a bucket, or a stream
	case now.err == nil && old.err != nil:
		a.link.Log.Info(kind+" usable", kind, name) //nolint:sloglint // likewise
	}
	if all := strings.Join(now.differs, "; "); all != "" && all != strings.Join(old.differs, "; ") {
		a.link.Log.Warn(kind+" has other settings than ours; left as it is", kind, name, "differences", all) //nolint:sloglint // likewise
	}
}

// ours is the check of something that is made here if it is absent: why it cannot be used, or how it differs.
func ours(name string, err *wire.Error, differs []string) spec.Check {
	switch {
	case err != nil:
		return spec.Check{Name: name, Detail: fmt.Sprintf("%s: %s", err.Details["reason"], err.Message)}
	case len(differs) > 0:
		return spec.Check{Name: name, Detail: "exists with other settings, left as they are: " + strings.Join(differs, "; ")}
	}
	return spec.Check{Name: name, OK: true}
}
