package lease

import (
	"errors"
	"time"

	"muster/runtime/backoff"
	"muster/wire"
)

// How soon what has failed is tried again.
const (
	retryFirst = 100 * time.Millisecond
	retryMost  = 2 * time.Second
)

// Backend is what is served, and where.
type Backend struct{ Service, Address string }

// verb is what a keeper can ask for.
type verb int

const (
	takeOver verb = iota + 1 // begin a lease, whoever holds the name
	claim                    // begin one, unless another holds the name
	renew
	end
)

type request struct {
	verb
	Backend
}

// state is all that a keeper knows. Its methods are pure.
type state struct {
	every time.Duration // between renewals
	first bool          // it may take the name over: it has not had it yet

	wanted   Backend // zero: none
	stored   Backend // what may be stored under our token; zero: nothing is
	held     bool    // stored was granted, and nothing was heard against it
	due      time.Time
	failures int
	problem  error // why what is wanted is not known to be so
}

// want takes a wish. One that is no news changes nothing, so that it may be repeated at any rate.
func (s state) want(b Backend) state {
	if b != s.wanted {
		s.wanted, s.due, s.failures, s.problem = b, time.Time{}, 0, nil
	}
	return s
}

// converged reports whether resolve is known to hold exactly the wanted lease, or none if none is wanted.
func (s state) converged() bool {
	return s.problem == nil && s.stored == s.wanted && (s.held || s.wanted == Backend{})
}

// next is what to ask for once it is due; false for nothing.
func (s state) next() (request, bool) {
	switch {
	case s.stored.Service != "" && s.stored.Service != s.wanted.Service:
		return request{end, s.stored}, true
	case s.wanted == Backend{}:
		return request{}, false
	case s.held && s.stored == s.wanted:
		return request{renew, s.wanted}, true
	case s.first:
		return request{takeOver, s.wanted}, true
	}
	return request{claim, s.wanted}, true
}

// after takes what came of a request that was made at a time.
func (s state) after(r request, err error, asked time.Time) state {
	e, _ := errors.AsType[*wire.Error](err)
	expired := e != nil && e.Code == wire.LeaseExpired
	failures := s.failures
	s.due, s.failures, s.problem = asked.Add(s.every), 0, err
	switch {
	case r.verb == end && (err == nil || expired || Refused(err)), r.verb == renew && expired && !Taken(err):
		s.stored, s.held, s.due, s.problem = Backend{}, false, asked, nil
	case err == nil:
		s.stored, s.held, s.first = r.Backend, true, false
	case expired:
		s.stored, s.held = Backend{}, false
	case Refused(err):
		s.stored, s.held = r.Backend, false
	default:
		s.due, s.failures = asked.Add(backoff.After(failures, retryFirst, min(retryMost, s.every))), failures+1
		if !errors.Is(err, errUnsent) && r.verb != renew { // it may have been done
			s.stored, s.held = r.Backend, false
		}
	}
	return s
}

var (
	errUnsent = errors.New("not connected to NATS")
	errDenied = errors.New("this user is not permitted")
)

// Taken tells whether a problem is that another one holds the name.
func Taken(problem error) bool {
	e, ok := errors.AsType[*wire.Error](problem)
	return ok && e.Code == wire.LeaseExpired && e.Details["taken"] == true
}

// Refused tells whether a problem lasts until somebody changes something: a name, an address, the service's source, the user.
func Refused(problem error) bool {
	e, ok := errors.AsType[*wire.Error](problem)
	return ok && e.Code == wire.InvalidRequest || errors.Is(problem, errDenied)
}
