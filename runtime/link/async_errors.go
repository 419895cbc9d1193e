package link

import (
	"errors"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime/server"
	"muster/wire"
)

// This file handles the errors that the NATS client reports through callbacks: failed connection
// attempts and permission violations. It rate-limits their log messages and records the denied
// subjects, because a denied request otherwise shows up only as a timeout.

// unreachableLogInterval limits the logging of failed connection attempts, which occur several
// times a second.
const unreachableLogInterval = 30 * time.Second

// onConnectError is called for every failed connection attempt.
func (l *Link) onConnectError(_ *nats.Conn, err error) {
	l.mu.Lock()
	loggedRecently := time.Since(l.unreachableLoggedAt) < unreachableLogInterval
	if !loggedRecently {
		l.unreachableLoggedAt = time.Now()
	}
	l.mu.Unlock()
	switch {
	case loggedRecently || l.Closing.Err() != nil:
	case isRejection(err):
		l.Log.Warn("NATS rejects this user, whose credentials are unknown or revoked; retrying", "cause", err)
	default:
		l.Log.Warn("cannot connect to NATS; retrying", "cause", err)
	}
}

// deniedSubscribePattern extracts the subject from a permission violation. NATS provides the subject only
// in the error text.
var deniedSubscribePattern = regexp.MustCompile(`Subscription to "([^"]+)"`)

// onAsyncError records permission violations and logs asynchronous errors. It does not log expected
// denials (see [Link.ExpectDenied]), or a denied publish to a subject that was also denied within
// denialRepeatWindow. That rule cannot limit denied replies to requests, because each reply has its
// own inbox subject, so only the first denied reply on each connection is logged.
func (l *Link) onAsyncError(_ *nats.Conn, sub *nats.Subscription, err error) {
	if isRejection(err) {
		l.reconnect.rejected.Store(true) // nextReconnectDelay logs it
		return
	}
	subject := ""
	if sub != nil {
		subject = sub.Subject
	}
	if errors.Is(err, nats.ErrPermissionViolation) {
		if denied := server.DeniedPublish(err); denied != "" {
			subject = denied
			if l.handleExpectedDenial(subject) {
				return
			}
			l.mu.Lock()
			if len(l.denied) >= maxDenied {
				clear(l.denied)
			}
			repeated := time.Since(l.denied[subject]) < denialRepeatWindow || subject == l.sharedDenial
			l.denied[subject] = time.Now()
			replyLogged := l.replyDenialLogged
			l.replyDenialLogged = replyLogged || wire.IsInbox(subject)
			l.mu.Unlock()
			if repeated || replyLogged && wire.IsInbox(subject) {
				return
			}
		} else if m := deniedSubscribePattern.FindStringSubmatch(err.Error()); m != nil {
			subject = m[1]
			if l.handleExpectedDenial(subject) {
				return
			}
			l.mu.Lock()
			l.deniedSub = subject
			l.mu.Unlock()
		}
	}
	l.Log.Warn("nats error", "subject", subject, "cause", err)
}

// denialRepeatWindow is the time after a denied publish in which another denial of the same subject
// is not logged.
const denialRepeatWindow = time.Minute

// maxDenied bounds the number of subjects in Link.denied. At the limit, all of them are forgotten;
// a process with that many denied subjects is misconfigured anyway.
const maxDenied = 1000

// DeniedSubscription returns the subject of the last subscription that the server denied since the connection
// was established, or "" if there is none.
func (l *Link) DeniedSubscription() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.deniedSub
}

// DeniedPublish reports whether the server denied a publish to subject at or after since.
func (l *Link) DeniedPublish(subject string, since time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.denied[subject].Before(since)
}

// ExpectDenied marks permission violations for the subject filter as expected. Until done is called, such
// a violation calls onDenied and is neither logged nor recorded for [Link.DeniedPublish] or
// [Link.DeniedSubscription]. This covers publishing to filter, subscribing to it, and creating a consumer with
// it as the filter subject. onDenied runs with the link's lock held and must not block.
func (l *Link) ExpectDenied(filter string, onDenied func()) (done func()) {
	l.mu.Lock()
	defer l.mu.Unlock()

	e := &expectation{filter, onDenied}
	l.expected = append(l.expected, e)
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.expected = slices.DeleteFunc(l.expected, func(other *expectation) bool { return other == e })
	}
}

type expectation struct {
	filter   string
	onDenied func()
}

// handleExpectedDenial calls the callbacks that [Link.ExpectDenied] registered for subject, and reports
// whether there were any.
func (l *Link) handleExpectedDenial(subject string) (isExpected bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	matches := 0
	for _, e := range l.expected {
		if subject == e.filter || wire.IsAPIConsumerCreate(subject) && strings.HasSuffix(subject, "."+e.filter) {
			e.onDenied()
			matches++
		}
	}
	if matches > 1 {
		l.sharedDenial = subject
	}
	return matches > 0
}
