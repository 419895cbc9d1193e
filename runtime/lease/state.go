package lease

import (
	"errors"
	"time"

	"muster/runtime/backoff"
	"muster/wire"
)

// Bounds of the exponential backoff after a failed request.
const (
	minRetryDelay = 100 * time.Millisecond
	maxRetryDelay = 2 * time.Second
)

// Backend holds the service and the network address of a backend.
type Backend struct{ Service, Address string }

// verb is the kind of a request to resolve.
type verb int

const (
	takeOver verb = iota + 1 // acquire the lease even if another backend holds the name
	claim                    // acquire the lease unless another backend holds the name
	renew
	end
)

type request struct {
	verb
	Backend
}

// state is the state machine of a [Renewer]. Only one Renewer per service can hold a lease under a
// backend's name. The methods are pure: they return a new state or a decision and perform no I/O.
type state struct {
	renewInterval time.Duration // time between renewals
	// mayTakeOver makes a registration use takeOver instead of claim. It is true until a
	// registration has succeeded. It is always false if a hive registers the backend for an agent.
	mayTakeOver bool

	desired  Backend   // the backend to register; zero means none
	stored   Backend   // the backend for which resolve may hold this Renewer's lease; zero if it certainly holds none
	held     bool      // the lease for stored was granted, and no later result has put that in question
	due      time.Time // earliest time for the next request
	failures int       // consecutive transient failures, for the backoff
	problem  error     // error of the last request, or nil
}

// withDesired sets the desired backend, and makes the next request due immediately if that is a
// change. It is idempotent, so it may be called at any rate.
func (s state) withDesired(b Backend) state {
	if b != s.desired {
		s.desired, s.due, s.failures, s.problem = b, time.Time{}, 0, nil
	}
	return s
}

// converged reports whether resolve is known to hold exactly the desired lease, or no lease if none
// is desired.
func (s state) converged() bool {
	return s.problem == nil && s.stored == s.desired && (s.held || s.desired == Backend{})
}

// next returns the request to send at s.due. The bool is false if no request is needed.
func (s state) next() (request, bool) {
	switch {
	case s.stored.Service != "" && s.stored.Service != s.desired.Service:
		return request{end, s.stored}, true
	case s.desired == Backend{}:
		return request{}, false
	case s.held && s.stored == s.desired:
		return request{renew, s.desired}, true
	case s.mayTakeOver:
		return request{takeOver, s.desired}, true
	}
	return request{claim, s.desired}, true
}

// withResult returns the state after request r, which was sent at sentAt, has returned err.
func (s state) withResult(r request, err error, sentAt time.Time) state {
	e, _ := errors.AsType[*wire.Error](err)
	// LeaseExpired means that the lease has ended, or (see Taken) that another backend holds the name.
	expired := e != nil && e.Code == wire.LeaseExpired
	failures := s.failures
	s.due, s.failures, s.problem = sentAt.Add(s.renewInterval), 0, err
	switch {
	case r.verb == end && (err == nil || expired || Refused(err)), r.verb == renew && expired && !Taken(err):
		// There is no lease left to renew or end. Send the next request, if any, immediately.
		s.stored, s.held, s.due, s.problem = Backend{}, false, sentAt, nil
	case err == nil:
		s.stored, s.held, s.mayTakeOver = r.Backend, true, false
	case expired:
		// Another backend holds the name. Try again after the renewal interval.
		s.stored, s.held = Backend{}, false
	case Refused(err):
		// A permanent error. An earlier request may have stored the lease, so it must still be
		// ended later.
		s.stored, s.held = r.Backend, false
	default:
		s.due, s.failures = sentAt.Add(backoff.After(failures, minRetryDelay, min(maxRetryDelay, s.renewInterval))), failures+1
		if !errors.Is(err, errUnsent) && r.verb != renew { // the request may have been applied
			s.stored, s.held = r.Backend, false
		}
	}
	return s
}

var (
	errUnsent = errors.New("not connected to NATS") // the request was certainly not sent
	errDenied = errors.New("this user is not permitted")
)

// Taken reports whether problem means that another backend holds the name.
func Taken(problem error) bool {
	e, ok := errors.AsType[*wire.Error](problem)
	return ok && e.Code == wire.LeaseExpired && e.Details["taken"] == true
}

// Refused reports whether problem is permanent, which means that it lasts until an operator changes
// the name, the address, the service's definition or the NATS user's permissions.
func Refused(problem error) bool {
	e, ok := errors.AsType[*wire.Error](problem)
	return ok && e.Code == wire.InvalidRequest || errors.Is(problem, errDenied)
}
