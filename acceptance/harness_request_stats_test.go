package acceptance

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"muster/wire"
)

// Timeouts of the tests that inject faults.
const (
	faultRequestTimeout = 2 * time.Second  // sent to Muster in the request's timeout header
	faultReplyWait      = 7 * time.Second  // how long the client waits; a busy machine delays replies
	recoveryLimit       = 90 * time.Second // how long recovery from a fault may take
)

// requestStats sends requests and records their outcomes, so that a test can check that requests
// went unanswered only during a fault. The methods that send also work on a nil *requestStats, and
// then record nothing.
type requestStats struct {
	mu         sync.Mutex
	sent       int
	rejected   map[wire.Code]int // number of error replies, by code
	waiting    []time.Time       // when each request in flight was sent
	unanswered []unansweredRequest
	malformed  []error // invalid replies and unexpected client errors
}

// unansweredRequest is a request that got no reply.
type unansweredRequest struct {
	subject      string
	began, ended time.Time
	err          error
}

const clockFormat = "15:04:05.000"

func (u unansweredRequest) String() string {
	return fmt.Sprintf("%s at %s, for %v: %v", u.subject, u.began.Format(clockFormat), u.ended.Sub(u.began).Round(time.Millisecond), u.err)
}

func newRequestStats() *requestStats { return &requestStats{rejected: map[wire.Code]int{}} }

// retryLimit returns how long a caller should keep retrying a request.
func (t *requestStats) retryLimit() time.Duration {
	if t == nil {
		return startLimit
	}
	return recoveryLimit
}

// request sends one request and records the outcome. limit applies only if t is nil; otherwise the
// timeouts are faultRequestTimeout and faultReplyWait.
func (t *requestStats) request(nc *nats.Conn, limit time.Duration, subject, body string, headers ...string) (parsedReply, error) {
	if t == nil {
		return tryRequest(nc, limit, subject, body, headers...)
	}
	t.mu.Lock()
	began := time.Now()
	t.waiting = append(t.waiting, began)
	t.mu.Unlock()
	a, err := tryRequest(nc, faultReplyWait, subject, body, append(slices.Clone(headers), wire.HeaderTimeout, faultRequestTimeout.String())...)
	t.mu.Lock()
	defer t.mu.Unlock()
	i := slices.Index(t.waiting, began)
	t.waiting = slices.Delete(t.waiting, i, i+1)
	t.sent++
	switch {
	case err == nil && a.failure != nil:
		t.rejected[a.failure.Code]++
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, nats.ErrNoResponders), errors.Is(err, nats.ErrReconnectBufExceeded):
		t.unanswered = append(t.unanswered, unansweredRequest{subject, began, time.Now(), err})
	case err != nil:
		t.malformed = append(t.malformed, fmt.Errorf("%s: %w", subject, err))
	}
	return a, err
}

// requestUntilFinal retries a request until it succeeds or gets a non-retryable error reply. It
// returns an error after retryLimit.
func (t *requestStats) requestUntilFinal(nc *nats.Conn, subject, body string, headers ...string) (a parsedReply, err error) {
	for end := time.Now().Add(t.retryLimit()); ; <-time.After(30 * time.Millisecond) {
		a, err = t.request(nc, faultReplyWait, subject, body, headers...)
		switch {
		case err == nil && (a.failure == nil || !a.failure.Retryable):
			return a, nil
		case err == nil && time.Now().After(end):
			return a, fmt.Errorf("%s still fails after %v: %s", subject, t.retryLimit(), a.raw)
		case time.Now().After(end):
			return a, fmt.Errorf("%s still fails after %v: %w", subject, t.retryLimit(), err)
		}
	}
}

// window is a time interval, such as the duration of a fault.
type window struct{ began, ended time.Time }

// unansweredOutside returns the unanswered requests that overlap none of the windows.
func (t *requestStats) unansweredOutside(windows []window) (all []unansweredRequest) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, u := range t.unanswered {
		if !slices.ContainsFunc(windows, func(w window) bool { return u.began.Before(w.ended) && u.ended.After(w.began) }) {
			all = append(all, u)
		}
	}
	return all
}

// waitingOutside reports whether a request is in flight that was sent after the last of the windows
// and before end.
func (t *requestStats) waitingOutside(windows []window, end time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.ContainsFunc(t.waiting, func(sent time.Time) bool {
		return sent.Before(end) && (len(windows) == 0 || !sent.Before(windows[len(windows)-1].ended))
	})
}

func (t *requestStats) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := fmt.Sprintf("%d requests, %d unanswered", t.sent, len(t.unanswered))
	for _, code := range slices.Sorted(maps.Keys(t.rejected)) {
		s += fmt.Sprintf(", %d %s", t.rejected[code], code)
	}
	return s
}
