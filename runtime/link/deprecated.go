package link

import (
	"context"
	"time"

	"muster/wire"
)

// This file keeps the names that programs written against a release use.

// Deprecated: Use [Link.DeniedSubscription].
func (l *Link) DeafTo() string { return l.DeniedSubscription() }

// Deprecated: Use [Link.DeniedPublish].
func (l *Link) Refused(subject string, since time.Time) bool { return l.DeniedPublish(subject, since) }

// Deprecated: Use [Link.ExpectDenied].
func (l *Link) Tries(filter string, onDenied func()) (done func()) {
	return l.ExpectDenied(filter, onDenied)
}

// Deprecated: Use [RequestTimeout].
const LookTimeout = RequestTimeout

// Deprecated: Use [Link.LogIfOutdated].
func (l *Link) TellsOutdated(err *wire.Error) bool { return l.LogIfOutdated(err) }

// Deprecated: Use [Link.StartFeed].
func (l *Link) Hear(f func(ctx context.Context)) bool { return l.StartFeed(f) }

// Deprecated: Use [Link.StopFeeds].
func (l *Link) EndFeeds() { l.StopFeeds() }

// Deprecated: Use [Poller].
type Tended[S any] = Poller[S]

// Deprecated: Use [NewPoller].
func NewTended[S any](initial *S) *Poller[S] { return NewPoller(initial) }

// Deprecated: Use [Poller.Poll].
func (t *Poller[S]) Look() { t.Poll() }

// Deprecated: Use [Poller.Run].
func (t *Poller[S]) Tend(ctx context.Context, poll func(ctx context.Context, old *S) *S, onResult func(old, current *S) (wait time.Duration)) {
	t.Run(ctx, poll, onResult)
}
