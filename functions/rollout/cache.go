package rollout

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"muster/functions/rollout/machine"
	"muster/runtime/index"
	"muster/runtime/store"
	"muster/wire"
)

// view is what a replica has in memory while it drives. Any changed hive may go off at any time, and asking declare for the status of
// each would take seconds. Nothing is read before the first look.
type view struct {
	declared *shelf[machine.Declared]
	reported *shelf[machine.Reported]
	now      func() time.Time
	blocks   sync.Map // rollout to the []block that were read last
	troubles sync.Map // rollout to the time.Time when it was last said to be held up
	compared sync.Map // halted rollout to its last comparison
	used     atomic.Bool
}

func newView(deps Deps) *view {
	return &view{declared: newShelf(deps.Wanted, machine.DecodeDeclared), reported: newShelf(deps.Reported, machine.DecodeReported), now: deps.Now}
}

// forget gives the memory of a view back once no rollout was looked at for a minute.
func (f *function) forget(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Minute):
		}
		f.view.Load().blocks.Clear() // else those of ended rollouts stay for as long as any other is looked at
		f.view.Load().compared.Clear()
		if !f.view.Load().used.Swap(false) {
			f.view.Store(newView(f.Deps))
		}
	}
}

// seeWithin is how long a look waits for the buckets. Reading goes on meanwhile.
const seeWithin = 2 * time.Second

// see fills a look with all that was stored of its hives before the call. Reports come first, so none is of a revision that is not known.
func (v *view) see(ctx context.Context, l *machine.Look) error {
	v.used.Store(true)
	ctx, cancel := context.WithTimeout(ctx, seeWithin)
	defer cancel()
	now, lens := v.now(), l.Plan.Lens()
	if err := cmp.Or(v.reported.Sync(ctx), v.declared.Sync(ctx)); err != nil {
		return err
	}
	l.Now, l.Sights = machine.Millis(now.UnixMilli()), slices.Grow(l.Sights[:0], len(l.Hives))
	for i := range l.Hives {
		name := l.Hives[i].Name
		l.Sights = append(l.Sights, lens.Observe(&l.Hives[i], v.declared.get(name), v.reported.get(name), now))
	}
	return nil
}

// shelf is a bucket with a key for each hive.
type shelf[T any] struct {
	*index.Index
	hives sync.Map // to *machine.Stored[T]
	none  machine.Stored[T]
}

func newShelf[T any](bucket store.Log, decode func([]byte) (T, error)) *shelf[T] {
	s := &shelf[T]{}
	s.Index = index.New(bucket, func(r wire.Revision) {
		if r.Absent() {
			s.hives.Delete(r.Key)
			return
		}
		stored := &machine.Stored[T]{Revision: r.Revision, Time: r.Time}
		stored.Unreadable = store.Try(func() (err error) { stored.Value, err = decode(r.Value); return err }) != nil
		s.hives.Store(r.Key, stored)
	})
	return s
}

func (s *shelf[T]) get(hive string) *machine.Stored[T] {
	if stored, ok := s.hives.Load(hive); ok {
		return stored.(*machine.Stored[T])
	}
	return &s.none
}
