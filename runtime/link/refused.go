package link

import (
	"errors"
	"regexp"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"muster/wire"
)

// tellUnreachable is how often it is said that there is no server: attempts are several a second.
const tellUnreachable = 30 * time.Second

// unreachable is called for every attempt to connect that fails.
func (l *Link) unreachable(_ *nats.Conn, err error) {
	l.mu.Lock()
	told := time.Since(l.unreachableTold) < tellUnreachable
	if !told {
		l.unreachableTold = time.Now()
	}
	l.mu.Unlock()
	if !told && l.Closing.Err() == nil {
		l.Log.Warn("cannot connect to NATS, trying on", "cause", err)
	}
}

// These find the subject in what a server says of a refused publish or subscription; NATS gives it in no other form.
var (
	refusedPublish   = regexp.MustCompile(`Publish to "([^"]+)"`)
	refusedSubscribe = regexp.MustCompile(`Subscription to "([^"]+)"`)
)

func (l *Link) asyncError(_ *nats.Conn, sub *nats.Subscription, err error) {
	subject := ""
	if sub != nil {
		subject = sub.Subject
	}
	if errors.Is(err, nats.ErrPermissionViolation) {
		if m := refusedPublish.FindStringSubmatch(err.Error()); m != nil {
			subject = m[1]
			if l.onlyTried(subject) {
				return
			}
			l.mu.Lock()
			if len(l.denied) >= maxDenied {
				clear(l.denied)
			}
			again := time.Since(l.denied[subject]) < refusedAgain
			l.denied[subject] = time.Now()
			told := l.mute
			l.mute = told || wire.IsInbox(subject)
			l.mu.Unlock()
			if again || told && wire.IsInbox(subject) {
				return
			}
		} else if m := refusedSubscribe.FindStringSubmatch(err.Error()); m != nil {
			subject = m[1]
			if l.onlyTried(subject) {
				return
			}
			l.mu.Lock()
			l.deaf = subject
			l.mu.Unlock()
		}
	}
	l.Log.Warn("nats error", "subject", subject, "cause", err)
}

// refusedAgain is within what time another refusal of a subject is no news.
const refusedAgain = time.Minute

// maxDenied bounds the memory of refused subjects; a process that is refused more of them is misconfigured anyway.
const maxDenied = 1000

// DeafTo is the last subscription that the server refused us on this link, "" for none.
func (l *Link) DeafTo() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.deaf
}

// Refused tells whether the server refused us a publish to subject since a time.
func (l *Link) Refused(subject string, since time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.denied[subject].Before(since)
}

// Tries notes that something is tried which the server may refuse, with what is to be done then, until the returned function is called:
// the use of a subject, or a consumer that filters by it.
func (l *Link) Tries(filter string, refused func()) (done func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.tried == nil {
		l.tried = map[string]func(){}
	}
	l.tried[filter] = refused
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.tried, filter)
	}
}

// onlyTried tells whether what was refused was a mere try, and says so to who tried.
func (l *Link) onlyTried(subject string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for filter, refused := range l.tried {
		if subject == filter || wire.IsAPIConsumerCreate(subject) && strings.HasSuffix(subject, "."+filter) {
			refused()
			return true
		}
	}
	return false
}
