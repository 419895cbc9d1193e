package ingress

import (
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime/server"
	"muster/wire"
)

// session is the NATS connection of one user. Unlike [nats.Conn.Request], its requests end as soon as the
// server denies their subject.
type session struct {
	function string // the only one that the user may call; "" if only NATS knows
	source   string // of its triggers
	nc       *nats.Conn
	inbox    string // followed by a request's number

	mu      sync.Mutex
	last    uint64 // the number of the latest request
	pending map[uint64]pending

	// These fields belong to [sessions].
	key      string
	users    int // the HTTP requests that have acquired the session
	released time.Time
}

// pending is a request that awaits its result.
type pending struct {
	subject string
	result  chan result
}

type result struct {
	reply *nats.Msg
	err   error
}

// newLocalSession returns the session of an ingress without tokens. It outlasts outages of NATS.
func newLocalSession(dial func(...nats.Option) (*nats.Conn, error)) (*session, error) {
	s := &session{source: "/http"}
	const noBuffer = -1 // a request must not be sent after its caller has got an error
	return s, s.connect(dial, nats.RetryOnFailedConnect(true), nats.MaxReconnects(-1), nats.ReconnectWait(250*time.Millisecond),
		nats.ReconnectBufSize(noBuffer), nats.IgnoreAuthErrorAbort())
}

func (s *session) connect(dial func(...nats.Option) (*nats.Conn, error), options ...nats.Option) (err error) {
	s.pending = map[uint64]pending{}
	if s.nc, err = dial(append(options, nats.Name("muster ingress"), nats.ErrorHandler(s.onError), nats.DisconnectErrHandler(s.onDisconnect))...); err != nil {
		return fmt.Errorf("connect the ingress to NATS: %w", err)
	}
	s.inbox = s.nc.NewInbox() + rand.Text() + "." // another user must not guess it, and have a reply sent there
	if _, err := s.nc.Subscribe(s.inbox+"*", s.onReply); err != nil {
		s.nc.Close()
		return fmt.Errorf("subscribe to the ingress's replies: %w", err)
	}
	return nil
}

// request sends m and returns the reply. The error is [nats.ErrNoResponders] or a [*wire.Error].
func (s *session) request(m *nats.Msg) (*nats.Msg, error) {
	p := pending{m.Subject, make(chan result, 1)}
	s.mu.Lock()
	s.last++
	number := s.last
	s.pending[number] = p
	s.mu.Unlock()
	m.Reply = s.inbox + strconv.FormatUint(number, 10)
	if err := s.nc.PublishMsg(m); errors.Is(err, nats.ErrMaxPayload) {
		s.finish(number, result{err: wire.Errorf(wire.TooLarge, "the request exceeds the max_payload of NATS").With("size", len(m.Data)).With("limit", s.nc.MaxPayload())})
	} else if err != nil {
		s.finish(number, result{err: s.notConnected()})
	}
	timeout := time.NewTimer(replyTimeout)
	defer timeout.Stop()
	for {
		select {
		case r := <-p.result:
			return r.reply, r.err
		case <-timeout.C:
			s.finish(number, result{err: wire.Errorf(wire.DeadlineExceeded, "no reply within %v; retry with the same Idempotency-Key", replyTimeout).With("outcome", wire.Unknown)})
		}
	}
}

func (s *session) notConnected() *wire.Error {
	e := server.NotConnected()
	if errors.Is(s.nc.LastError(), nats.ErrAuthorization) {
		e.Message += ", which rejects the ingress's user; check --ingress-context"
	}
	return e
}

// finish delivers a request's result, unless it has one.
func (s *session) finish(number uint64, r result) {
	s.mu.Lock()
	p, isPending := s.pending[number]
	delete(s.pending, number)
	s.mu.Unlock()
	if isPending {
		p.result <- r
	}
}

// fail ends the pending requests for whose subjects cause returns an error.
func (s *session) fail(cause func(subject string) error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for number, p := range s.pending {
		if err := cause(p.subject); err != nil {
			delete(s.pending, number)
			p.result <- result{err: err}
		}
	}
}

func (s *session) onReply(m *nats.Msg) {
	number, _ := strconv.ParseUint(strings.TrimPrefix(m.Subject, s.inbox), 10, 64) // 0 is no request
	if len(m.Data) == 0 && m.Header.Get("Status") == "503" {
		s.finish(number, result{err: nats.ErrNoResponders})
	} else {
		s.finish(number, result{reply: m})
	}
}

func (s *session) onError(_ *nats.Conn, _ *nats.Subscription, err error) {
	denied := server.DeniedPublish(err)
	s.fail(func(subject string) error {
		if subject == denied {
			return refuse(forbidden, "the caller's NATS user may not publish to %s", subject)
		}
		return nil
	})
}

func (s *session) onDisconnect(*nats.Conn, error) {
	s.fail(func(string) error { return server.NotConnected().With("outcome", wire.Unknown) })
}
