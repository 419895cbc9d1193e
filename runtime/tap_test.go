package runtime_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"muster/runtime/store"
)

// tap wraps a log with hooks through which a test delays, drops or interleaves calls. A nil hook
// passes calls through.
type tap struct {
	store.Log
	onRead  func(key string) error                                                                // before Last
	onFind  func(key string) error                                                                // before After
	onWrite func(entries []store.Entry, pass func() (uint64, error)) (revision uint64, err error) // around Write and Send
}

func (l *tap) Last(ctx context.Context, key string) (store.Revision, error) {
	if l.onRead != nil {
		if err := l.onRead(key); err != nil {
			return store.Revision{}, err
		}
	}
	return l.Log.Last(ctx, key)
}

func (l *tap) After(ctx context.Context, key string, rev uint64) (store.Revision, error) {
	if l.onFind != nil {
		if err := l.onFind(key); err != nil {
			return store.Revision{}, err
		}
	}
	return l.Log.After(ctx, key, rev)
}

func (l *tap) Write(ctx context.Context, entries []store.Entry) (uint64, error) {
	if l.onWrite == nil {
		return l.Log.Write(ctx, entries)
	}
	return l.onWrite(entries, func() (uint64, error) {
		// the test may have blocked this call past its deadline
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
		defer cancel()
		return l.Log.Write(ctx, entries)
	})
}

func (l *tap) Send(entry store.Entry, then func(uint64, error)) {
	if l.onWrite == nil {
		l.Log.Send(entry, then)
		return
	}
	go func() { then(l.Write(context.Background(), []store.Entry{entry})) }()
}

// A breakpoint blocks calls until the test releases them.
type breakpoint struct {
	reached  chan struct{} // closed when the first call arrives
	released chan struct{}
	once     sync.Once
}

func newBreakpoint() *breakpoint {
	return &breakpoint{reached: make(chan struct{}), released: make(chan struct{})}
}

// wait blocks until open is called.
func (s *breakpoint) wait() {
	s.once.Do(func() { close(s.reached) })
	<-s.released
}

func (s *breakpoint) open() { close(s.released) }

// await blocks until a call has reached the breakpoint.
func (s *breakpoint) await(t testing.TB) {
	t.Helper()
	select {
	case <-s.reached:
	case <-time.After(limit):
		t.Fatalf("no call came within %v", limit)
	}
}

// heldWrites returns a store on log whose writes block at the returned breakpoint.
func heldWrites(log store.Log) (*store.Store[tally], *breakpoint) {
	s := newBreakpoint()
	return newStore(&tap{Log: log, onWrite: func(_ []store.Entry, pass func() (uint64, error)) (uint64, error) {
		s.wait()
		return pass()
	}}), s
}

// heldReads returns a store on log whose reads of the latest revision block at the returned
// breakpoint.
func heldReads(log store.Log) (*store.Store[tally], *breakpoint) {
	s := newBreakpoint()
	return newStore(&tap{Log: log, onRead: func(string) error {
		s.wait()
		return nil
	}}), s
}
