package runtime

import (
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"muster/wire"
)

// This file lets a node start and stop a function's replica on demand, without losing a request.

// Deliver serves a request that a subscription on another connection has received at the given time. It does
// not block, and must not be called once [Bus.Stop] has begun.
func (s *Service) Deliver(m *nats.Msg, arrived time.Time) {
	name, _, _ := strings.Cut(strings.TrimPrefix(m.Subject, wire.Subject(s.path, "")), ".")
	for i := range s.fn.Ops {
		if op := &s.fn.Ops[i]; op.Name == name {
			s.receiveAt(arrived, s.link, op, s.metrics[name], m.Subject, m.Reply, m.Data, m.Header)
		}
	}
}

// Requests returns how many requests and triggers the service has received.
func (s *Service) Requests() (n uint64) {
	for _, m := range s.metrics {
		n += m.requests.Load()
	}
	return n
}

// Unsubscribed is closed when [Bus.Stop] has made the service leave its queue group.
func (s *Service) Unsubscribed() <-chan struct{} { return s.unsubscribed }
