// Package zone answers DNS queries for the backends of services. Start with [Listen].
//
// What always holds: only what is certain is denied. What cannot be told is SERVFAIL, what is old says so, and neither may be kept by anybody.
// The gap: a client without EDNS is told no reason, and cannot tell an old answer from a fresh one.
package zone

import (
	"fmt"
	"strings"
	"time"

	"github.com/miekg/dns"

	"muster/functions/resolve/machine"
	"muster/runtime/spec"
	"muster/wire"
)

const (
	maxTTL = 5 * time.Second

	// For how long what was found is answered again. Finding takes time by the number of backends; this keeps it to a small part of a core.
	reusePerBackend = 20 * time.Microsecond
	reuseMost       = 100 * time.Millisecond
)

// Source tells what lookup says of each service that has a name, in any letter case; the name is in lower case. None means that there
// certainly is none.
type Source func(name string, now time.Time) []Found

// Found is what lookup says of a service.
type Found struct {
	Service string
	Answer  machine.Answer
	Err     error
}

type zone struct {
	origin string // in lower case, with the last dot
	source Source
	recent spec.Recent[*service]
}

// verdict is what is to be said to a question, whatever room there is.
type verdict struct {
	rcode   int
	stale   bool
	reason  string
	until   time.Time // it is known to hold
	kind    uint16    // of the records
	targets []target
}

func cannotTell(format string, args ...any) verdict {
	return verdict{rcode: dns.RcodeServerFailure, reason: fmt.Sprintf(format, args...)}
}

// service is what a name stood for at a time.
type service struct {
	verdict
	*table   // nil unless the verdict is a success
	complete bool
	reuse    time.Time
}

// judge decides on a question.
func (z *zone) judge(q dns.Question, now time.Time) verdict {
	name := strings.ToLower(q.Name)
	rest, below := strings.CutSuffix(name, "."+z.origin)
	if strings.HasSuffix(rest, `\`) { // that dot may be part of a label
		below = dns.IsSubDomain(z.origin, name)
	}
	first, second, _ := strings.Cut(rest, ".")
	certain := verdict{until: now.Add(maxTTL)}
	switch {
	case !below && name != z.origin, q.Qclass != dns.ClassINET, q.Qtype == dns.TypeAXFR, q.Qtype == dns.TypeIXFR:
		return verdict{rcode: dns.RcodeRefused}
	case !below && q.Qtype == dns.TypeSOA:
		certain.kind = dns.TypeSOA
		return certain
	case !below, rest == "_tcp": // NXDOMAIN would deny all names under it (RFC 8020)
		return certain
	case second == "":
		v := z.find(first, now).all(q.Qtype)
		if first == addrs && v.rcode == dns.RcodeNameError {
			return certain
		}
		return v
	case second == "_tcp" && strings.HasPrefix(first, "_"):
		return z.find(first[1:], now).all(q.Qtype)
	case second == addrs && addressOf(first).IsValid():
		return certain.host(target{ip: addressOf(first)}, q.Qtype)
	}
	return z.find(second, now).one(first, q.Qtype)
}

// find finds the one service that a name means.
func (z *zone) find(name string, now time.Time) *service {
	last, known := z.recent.Get([]byte(name))
	if known && now.Before(last.reuse) {
		return last
	}
	var all []Found
	if wire.ValidName(name) {
		all = z.source(name, now)
	}
	meant, v := choose(all, now)
	s := &service{verdict: v}
	if v.rcode != dns.RcodeSuccess {
		return s
	}
	backends := meant.Answer.Backends
	if known && last.isOf(meant.Service, backends) {
		s.table = last.table
	} else {
		s.table = newTable(meant.Service, backends, z.origin)
	}
	if len(s.srv) == 0 && len(backends) > 0 {
		return &service{verdict: cannotTell("no address of service %s can be read", meant.Service)}
	}
	s.complete, s.reuse = meant.Answer.Complete(), now.Add(min(time.Duration(len(backends))*reusePerBackend, reuseMost))
	z.recent.Put([]byte(name), s)
	return s
}

// choose picks among services whose names differ in letter case only.
func choose(all []Found, now time.Time) (meant Found, v verdict) {
	v.until = now.Add(maxTTL)
	if len(all) == 0 {
		v.rcode = dns.RcodeNameError
		return meant, v
	}
	meant = all[0]
	for _, f := range all[1:] {
		switch {
		case meant.certainlyEmpty():
			meant = f
		case !f.certainlyEmpty():
			return meant, cannotTell("services %s and %s differ only in letter case, which DNS ignores", meant.Service, f.Service)
		}
	}
	a := meant.Answer
	switch {
	case meant.Err != nil:
		return meant, cannotTell("%s", wire.AsError(meant.Err).Message)
	case len(a.Backends) == 0 && !meant.certainlyEmpty():
		return meant, cannotTell("service %s had no backends, and may have some now: %s", meant.Service, a.Reason())
	case a.Status != wire.StatusFresh:
		v.stale, v.until = true, now
	}
	v.reason = a.Reason()
	for i := range a.Backends {
		if end := a.Backends[i].ExpiresAt; end != nil && end.Before(v.until) {
			v.until = *end
		}
	}
	return meant, v
}

func (f Found) certainlyEmpty() bool {
	return f.Err == nil && len(f.Answer.Backends) == 0 && f.Answer.Status == wire.StatusFresh && f.Answer.Complete()
}

// all answers for the service's own name. An old answer with addresses of only the other family stays a success: some resolvers give up
// both at one SERVFAIL.
func (s *service) all(kind uint16) verdict {
	v := s.verdict
	switch {
	case s.table == nil:
	case kind == dns.TypeSRV, kind == dns.TypeANY:
		v.kind, v.targets = dns.TypeSRV, s.srv
	case isAddress(kind) && len(s.v4)+len(s.v6) == 0 && (s.stale || !s.complete):
		return cannotTell("no address of service %s is known, but there may be one: %s", s.service, s.reason)
	case kind == dns.TypeA:
		v.kind, v.targets = kind, s.v4
	case kind == dns.TypeAAAA:
		v.kind, v.targets = kind, s.v6
	}
	return v
}

func isAddress(kind uint16) bool { return kind == dns.TypeA || kind == dns.TypeAAAA }

// one answers for the name of a backend.
func (s *service) one(backend string, kind uint16) verdict {
	if s.table == nil {
		return s.verdict
	}
	switch named := s.hosts[backend]; {
	case len(named) == 1 && isAddress(kind) && !named[0].ip.IsValid() && s.stale:
		return cannotTell("this backend of service %s had a host name, and may have an address now: %s", s.service, s.reason)
	case len(named) == 1:
		return s.host(named[0], kind)
	case len(named) > 1:
		return cannotTell("backends of service %s differ only in letter case, which DNS ignores", s.service)
	case s.stale || !s.complete:
		return cannotTell("no such backend of service %s is known, but there may be one: %s", s.service, s.reason)
	}
	return verdict{rcode: dns.RcodeNameError, until: s.until}
}

func (v verdict) host(t target, kind uint16) verdict {
	if t.ip.IsValid() && (kind == t.family() || kind == dns.TypeANY) {
		v.kind, v.targets = t.family(), []target{t}
	}
	return v
}
