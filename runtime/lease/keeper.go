// Package lease keeps a backend's lease for as long as it is wanted. Start with [Register], for a program, or [Announce], for an agent of a hive.
//
// What always holds: one request is under way at a time, so the last wish has the last word. The token is known before the first request, so
// what a lost reply has left behind is renewed or ended like any lease. A name is taken from another only by a program's first registration.
// What makes progress: whatever fails is tried again. The gap: the lease of a keeper that is killed or cut off lasts until its ttl is over.
package lease

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"
)

// DefaultTTL is for how long a backend is still found when its keeper is killed. It is renewed three times as often.
const DefaultTTL = 15 * time.Second

// askWithin is how long an answer is waited for; endWithin lets one request be lost while a lease is ended.
const (
	askWithin = 2 * time.Second
	endWithin = askWithin + time.Second
)

// Options are what the owner of a keeper chooses.
type Options struct {
	TTL time.Duration // 0: [DefaultTTL]
	Log *slog.Logger  // is told each change once

	// Told, unless nil, gets what stands against a backend that is wanted whenever that changes, and nil when it is registered, or nothing
	// stands against it any more. It is called from the keeper's goroutine and must not wait for the keeper.
	Told func(problem error)

	// Confirmed, unless nil, is called when the latest [Keeper.Set] has taken effect, and again after
	// each recovery from a problem. Like Told, it must not wait for the keeper.
	Confirmed func(registered bool)
}

// Keeper keeps one lease. It asks for nothing before [Keeper.Set], and runs until [Keeper.End] or [Keeper.Leave].
type Keeper struct {
	Options
	send     func(context.Context, request) error
	stop     context.CancelFunc
	wake     chan struct{}
	ended    chan struct{}
	rejected chan error
	left     error // why a lease may be left; read once it has ended

	mu   sync.Mutex
	wish wish
}

type wish struct {
	Backend
	serves bool
	last   bool   // the keeper ends once it is met
	serial uint64 // number of calls to Set
}

// keep starts a keeper. One that inherits may find a lease of a process before it, and takes no name over.
func keep(o Options, inherits bool, send func(context.Context, request) error) *Keeper {
	ctx, stop := context.WithCancel(context.Background())
	k := &Keeper{Options: o, send: send, stop: stop, wake: make(chan struct{}, 1), ended: make(chan struct{}), rejected: make(chan error, 1)}
	go k.run(ctx, inherits)
	return k
}

func (o Options) ttl() time.Duration { return cmp.Or(o.TTL, DefaultTTL) }

// Set says what the backend is and whether it serves now. It does not wait, and may be repeated at any rate.
func (k *Keeper) Set(b Backend, serves bool) {
	k.change(func(w *wish) { w.Backend, w.serves, w.serial = b, serves && !w.last, w.serial+1 })
}

// Rejected tells when the first registration of a program is [Refused]. The keeper tries on all the same.
func (k *Keeper) Rejected() <-chan error { return k.rejected }

// End ends the lease and the keeper, within three seconds. The error says that a lease may be left.
func (k *Keeper) End() error {
	k.change(func(w *wish) { w.serves, w.last = false, true })
	defer time.AfterFunc(endWithin, k.stop).Stop()
	<-k.ended
	return k.left
}

// Leave ends the keeper at once, and leaves the lease to the next process.
func (k *Keeper) Leave() {
	k.stop()
	<-k.ended
}

func (k *Keeper) change(f func(*wish)) {
	k.mu.Lock()
	f(&k.wish)
	k.mu.Unlock()
	select {
	case k.wake <- struct{}{}:
	default:
	}
}

func (k *Keeper) run(ctx context.Context, inherits bool) {
	defer close(k.ended)
	defer k.stop()
	s, said := state{every: k.ttl() / 3, first: !inherits}, ""
	var confirmed uint64 // serial of the last confirmed wish
	for ctx.Err() == nil {
		k.mu.Lock()
		w := k.wish
		k.mu.Unlock()
		if inherits && w.Service != "" {
			s.stored, inherits = w.Backend, false
		}
		if !w.serves {
			w.Backend = Backend{}
		}
		s = s.want(w.Backend)
		said = k.say(s, said)
		if !s.converged() {
			confirmed = 0
		} else if confirmed != w.serial && k.Confirmed != nil {
			confirmed = w.serial
			k.Confirmed(s.held)
		}
		var due <-chan time.Time
		r, asks := s.next()
		switch now := time.Now(); {
		case asks && !now.Before(s.due):
			within, cancel := context.WithTimeout(ctx, min(askWithin, s.every))
			s = s.after(r, k.send(within, r), now)
			cancel()
			if s.first && Refused(s.problem) && len(k.rejected) == 0 {
				k.rejected <- s.problem
			}
			continue
		case asks:
			due = time.After(s.due.Sub(now))
		case w.last:
			return
		}
		select {
		case <-ctx.Done():
		case <-k.wake:
		case <-due:
		}
	}
	if s.stored.Service != "" {
		k.left = fmt.Errorf("end the lease, which now lasts for up to %v: %w", k.ttl(), cmp.Or(s.problem, ctx.Err()))
	}
}

// say tells what is so, unless that was said last.
func (k *Keeper) say(s state, last string) (said string) {
	var problem error
	switch {
	case s.wanted == Backend{}:
	case Taken(s.problem):
		problem, said = s.problem, "taken" // in whichever words
	case s.problem != nil:
		problem, said = s.problem, s.problem.Error()
	case s.held && s.stored == s.wanted:
		said = fmt.Sprint(s.wanted)
	default:
		return last // the answer is awaited
	}
	switch {
	case said == last:
		return said
	case Taken(problem):
		k.Log.Error("the name is taken by another backend; it is registered again once nobody holds it", "service", s.wanted.Service)
	case problem != nil:
		k.Log.Warn("cannot keep the lease, trying on", "service", s.wanted.Service, "cause", problem)
	case said == "":
		k.Log.Info("taking the backend out")
	default:
		k.Log.Info("registered", "service", s.wanted.Service, "address", s.wanted.Address)
	}
	if k.Told != nil {
		k.Told(problem)
	}
	return said
}
