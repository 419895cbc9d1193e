// Package lease registers a backend with resolve, and renews the backend's lease. Start with
// [Register] for a standalone program, or [Announce] for an agent. Both return a [Renewer].
//
// The package guarantees the following:
//   - A Renewer sends one request at a time, each for the state most recently passed to
//     [Renewer.Set].
//   - The token that proves ownership of the lease is chosen before the first request. A lease whose
//     grant was stored but whose reply was lost can therefore be renewed or ended like any other.
//   - Only a Renewer from [Register] takes a backend name over from another holder, and only until
//     it has registered successfully for the first time.
//   - Failed requests are retried.
//
// If the process is killed or partitioned, its lease remains until the TTL expires.
package lease

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"muster/runtime/internal/syncx"
)

// DefaultTTL is the default lifetime of a lease, and so the longest time for which a killed backend
// is still listed. A lease is renewed three times per TTL.
const DefaultTTL = 15 * time.Second

// requestTimeout limits one request. endTimeout limits the requests of [Renewer.Deregister] together, and
// leaves time to resend one that was lost.
const (
	requestTimeout = 2 * time.Second
	endTimeout     = requestTimeout + time.Second
)

// Options configure a [Renewer].
type Options struct {
	TTL time.Duration // 0 means [DefaultTTL]
	Log *slog.Logger  // logs each status change once

	// Told, if not nil, is called when the registration status changes. problem is the reason why
	// the backend cannot be registered, or nil if the backend is registered or is being
	// deregistered. Told runs on the Renewer's goroutine and must not wait for the Renewer.
	Told func(problem error)

	// Confirmed, if not nil, is called when the latest [Renewer.Set] has taken effect, and again
	// after each recovery from a problem. Like Told, it must not wait for the Renewer.
	Confirmed func(registered bool)
}

// Renewer acquires and renews one lease in the background. It sends no requests before the first
// [Renewer.Set], and runs until [Renewer.Deregister] or [Renewer.Leave].
type Renewer struct {
	Options
	send     func(context.Context, request) error
	stop     context.CancelFunc
	wake     chan struct{} // signals a change of desired
	ended    chan struct{} // closed when run returns
	rejected chan error
	endErr   error // set if a lease may remain; read only after ended is closed

	mu      sync.Mutex
	desired desiredState
}

// desiredState is the state that the Renewer's owner last requested.
type desiredState struct {
	Backend
	serving bool   // the backend should be registered
	ending  bool   // End was called: exit once the lease has ended
	serial  uint64 // number of calls to Set
}

// startRenewer starts a Renewer that sends its requests through send. If inherits is true, the Renewer
// assumes that a previous process may have left a lease, and it never takes the backend name over
// from another holder.
func startRenewer(o Options, inherits bool, send func(context.Context, request) error) *Renewer {
	ctx, stop := context.WithCancel(context.Background())
	k := &Renewer{Options: o, send: send, stop: stop, wake: make(chan struct{}, 1), ended: make(chan struct{}), rejected: make(chan error, 1)}
	go k.run(ctx, inherits)
	return k
}

func (o Options) ttl() time.Duration { return cmp.Or(o.TTL, DefaultTTL) }

// Set declares the backend and whether it should be registered. It does not block and may be called
// at any rate.
func (k *Renewer) Set(b Backend, serving bool) {
	k.update(func(d *desiredState) { d.Backend, d.serving, d.serial = b, serving && !d.ending, d.serial+1 })
}

// Rejected returns a channel that receives the error if a registration fails in a way that only an
// operator can fix ([Refused]). That applies only to a Renewer from [Register], and only until it
// has registered successfully for the first time. The Renewer continues to retry regardless.
func (k *Renewer) Rejected() <-chan error { return k.rejected }

// Deregister ends the lease and waits for the Renewer to stop. It abandons the deregistration
// after endTimeout, but also waits for a running Told or Confirmed callback. An error means that
// the lease may remain until it expires.
func (k *Renewer) Deregister() error {
	k.update(func(d *desiredState) { d.serving, d.ending = false, true })
	defer time.AfterFunc(endTimeout, k.stop).Stop()
	<-k.ended
	return k.endErr
}

// Leave cancels any request in flight and waits for the Renewer to stop. It does not end the lease,
// so that the next process can continue to renew it.
func (k *Renewer) Leave() {
	k.stop()
	<-k.ended
}

// update applies f to the desired state and wakes run.
func (k *Renewer) update(f func(*desiredState)) {
	k.mu.Lock()
	f(&k.desired)
	k.mu.Unlock()
	syncx.Signal(k.wake)
}

// run is the Renewer's reconcile loop. It sends the requests that the state machine selects.
func (k *Renewer) run(ctx context.Context, inherits bool) {
	defer close(k.ended)
	defer k.stop()
	s, status := state{renewInterval: k.ttl() / 3, mayTakeOver: !inherits}, ""
	var confirmed uint64 // serial of the last desired state passed to Confirmed
	for ctx.Err() == nil {
		k.mu.Lock()
		d := k.desired
		k.mu.Unlock()
		if inherits && d.Service != "" { // assume that the previous process left this lease
			s.stored, inherits = d.Backend, false // stored: the lease that resolve may hold
		}
		if !d.serving {
			d.Backend = Backend{}
		}
		s = s.withDesired(d.Backend)
		status = k.reportStatus(s, status)
		if !s.converged() { // resolve is not known to match the desired state
			confirmed = 0
		} else if confirmed != d.serial && k.Confirmed != nil {
			confirmed = d.serial
			k.Confirmed(s.held) // held: resolve has granted the lease
		}
		var due <-chan time.Time
		r, needed := s.next()
		switch now := time.Now(); {
		case needed && !now.Before(s.due):
			requestCtx, cancel := context.WithTimeout(ctx, min(requestTimeout, s.renewInterval))
			s = s.withResult(r, k.send(requestCtx, r), now)
			cancel()
			if s.mayTakeOver && Refused(s.problem) && len(k.rejected) == 0 {
				k.rejected <- s.problem
			}
			continue
		case needed:
			due = time.After(s.due.Sub(now))
		case d.ending:
			return
		}
		select {
		case <-ctx.Done():
		case <-k.wake:
		case <-due:
		}
	}
	if s.stored.Service != "" {
		k.endErr = fmt.Errorf("cannot end the lease, which may remain for up to %v: %w", k.ttl(), cmp.Or(s.problem, ctx.Err()))
	}
}

// reportStatus logs the registration status and calls Told, unless the status equals last. The
// caller passes the result as last in the next call. The status is "" if no registration is
// desired.
func (k *Renewer) reportStatus(s state, last string) (status string) {
	var problem error
	switch {
	case s.desired == Backend{}:
	case Taken(s.problem):
		problem, status = s.problem, "taken" // a fixed value, because the error text may vary
	case s.problem != nil:
		problem, status = s.problem, s.problem.Error()
	case s.held && s.stored == s.desired:
		status = fmt.Sprint(s.desired)
	default:
		return last // a request is pending
	}
	switch {
	case status == last:
		return status
	case Taken(problem):
		k.Log.Error("another backend holds the name; registration resumes when the name is free", "service", s.desired.Service)
	case problem != nil:
		k.Log.Warn("cannot acquire or renew the lease; retrying", "service", s.desired.Service, "cause", problem)
	case status == "":
		k.Log.Info("deregistering the backend")
	default:
		k.Log.Info("registered", "service", s.desired.Service, "address", s.desired.Address)
	}
	if k.Told != nil {
		k.Told(problem)
	}
	return status
}
