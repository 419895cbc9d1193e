// Package zone is an authoritative DNS server for the backends of services. Start with [Listen].
//
// For the zone "muster.", it serves these names:
//
//	web.muster., _web._tcp.muster.   SRV, A and AAAA records of all backends of service web
//	w1.web.muster.                   A or AAAA record of backend w1
//	0a000005.addr.muster.            the address spelled by the hex label, here 10.0.0.5
//
// The server returns NXDOMAIN only if a name certainly does not exist, and SERVFAIL if it cannot
// determine the answer. Stale answers have TTL 0 and carry an extended DNS error (RFC 8914).
// Clients without EDNS get no extended errors, so they see neither the reason for a SERVFAIL nor
// that an answer is stale.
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
	maxTTL = 5 * time.Second // upper limit of all TTLs

	// A service lookup takes time in proportion to the number of backends. To keep that cost at a
	// small fraction of a core, its result is cached for cachePerBackend times the number of
	// backends, up to maxCacheTime.
	cachePerBackend = 20 * time.Microsecond
	maxCacheTime    = 100 * time.Millisecond
)

// Source looks up services for the server. name is in lower case, and the result has one entry for
// each service with that name in any letter case. An empty result means that there certainly is no
// such service.
type Source func(name string, now time.Time) []Found

// Found is the result of looking up one service: its answer or an error.
type Found struct {
	Service string // the service's name in its original letter case
	Answer  machine.Answer
	Err     error
}

// zone decides how to answer DNS questions. It does no network I/O.
type zone struct {
	origin string // lower case, with a trailing dot
	source Source
	cache  spec.Recent[*service] // by lower-case service name
}

// decision is the content of a DNS reply, before it is fitted into a message of limited size.
type decision struct {
	rcode      int
	stale      bool      // the backends may be out of date
	reason     string    // text of the extended DNS error, if any
	validUntil time.Time // determines the TTL
	rrtype     uint16    // type of the answer records; 0 if there are none
	targets    []target  // one per answer record
}

func servfail(format string, args ...any) decision {
	return decision{rcode: dns.RcodeServerFailure, reason: fmt.Sprintf(format, args...)}
}

// service is the result of looking up a service name, from which replies of all types are derived.
type service struct {
	decision         // response code, staleness and validity; has no targets
	*table           // the backends as DNS records (srv, v4, v6, and hosts by name); nil unless rcode is NOERROR
	complete    bool // no backend is missing or has an outdated address
	cachedUntil time.Time
}

// decide returns the decision for a question.
func (z *zone) decide(q dns.Question, now time.Time) decision {
	name := strings.ToLower(q.Name)
	relative, isSubdomain := strings.CutSuffix(name, "."+z.origin)
	if strings.HasSuffix(relative, `\`) { // The dot before the origin may be escaped, and thus part of a label.
		isSubdomain = dns.IsSubDomain(z.origin, name)
	}
	first, second, _ := strings.Cut(relative, ".")
	success := decision{validUntil: now.Add(maxTTL)} // NOERROR, so far without records
	switch {
	case !isSubdomain && name != z.origin, q.Qclass != dns.ClassINET, q.Qtype == dns.TypeAXFR, q.Qtype == dns.TypeIXFR:
		return decision{rcode: dns.RcodeRefused}
	case !isSubdomain && q.Qtype == dns.TypeSOA:
		success.rrtype = dns.TypeSOA
		return success
	// Other names exist below these two, and NXDOMAIN would deny those too (RFC 8020).
	case !isSubdomain, relative == "_tcp":
		return success
	case second == "": // <service>
		d := z.find(first, now).decideService(q.Qtype)
		if first == addrLabel && d.rcode == dns.RcodeNameError { // Likewise, <hex address>.addr exists below this name.
			return success
		}
		return d
	case second == "_tcp" && strings.HasPrefix(first, "_"): // _<service>._tcp
		return z.find(first[1:], now).decideService(q.Qtype)
	case second == addrLabel && parseHexAddress(first).IsValid(): // <hex address>.addr
		return success.withAddress(target{ip: parseHexAddress(first)}, q.Qtype)
	}
	return z.find(second, now).decideBackend(first, q.Qtype) // <backend>.<service>
}

// find looks up the service with the given lower-case name, using the cache if possible.
func (z *zone) find(name string, now time.Time) *service {
	cached, ok := z.cache.Get([]byte(name))
	if ok && now.Before(cached.cachedUntil) {
		return cached
	}
	var all []Found
	if wire.ValidName(name) {
		all = z.source(name, now)
	}
	chosen, d := choose(all, now)
	s := &service{decision: d}
	if d.rcode != dns.RcodeSuccess {
		return s
	}
	backends := chosen.Answer.Backends
	if ok && cached.builtFrom(chosen.Service, backends) {
		s.table = cached.table
	} else {
		s.table = newTable(chosen.Service, backends, z.origin)
	}
	if len(s.srv) == 0 && len(backends) > 0 {
		return &service{decision: servfail("service %s has no backend with a valid address", chosen.Service)}
	}
	s.complete, s.cachedUntil = chosen.Answer.Complete(), now.Add(min(time.Duration(len(backends))*cachePerBackend, maxCacheTime))
	z.cache.Put([]byte(name), s)
	return s
}

// choose selects one of the services whose names differ only in letter case, and derives the
// response code, the staleness and validUntil from its answer. It prefers a service that may have
// backends to one that certainly has none. If more than one service may have backends, the result
// is SERVFAIL.
func choose(all []Found, now time.Time) (chosen Found, d decision) {
	d.validUntil = now.Add(maxTTL)
	if len(all) == 0 {
		d.rcode = dns.RcodeNameError
		return chosen, d
	}
	chosen = all[0]
	for _, f := range all[1:] {
		switch {
		case chosen.certainlyEmpty():
			chosen = f
		case !f.certainlyEmpty():
			return chosen, servfail("services %s and %s differ only in letter case, which DNS ignores", chosen.Service, f.Service)
		}
	}
	a := chosen.Answer
	switch {
	case chosen.Err != nil:
		return chosen, servfail("%s", wire.AsError(chosen.Err).Message)
	case len(a.Backends) == 0 && !chosen.certainlyEmpty():
		return chosen, servfail("service %s had no backends when last observed, but may have some now: %s", chosen.Service, a.Reason())
	case a.Status != wire.StatusFresh:
		d.stale, d.validUntil = true, now
	}
	d.reason = a.Reason()
	for i := range a.Backends {
		// The TTL must not outlast a registered backend's lease.
		if end := a.Backends[i].ExpiresAt; end != nil && end.Before(d.validUntil) {
			d.validUntil = *end
		}
	}
	return chosen, d
}

// certainlyEmpty reports whether the answer is up to date, omits no backend, and lists none.
func (f Found) certainlyEmpty() bool {
	return f.Err == nil && len(f.Answer.Backends) == 0 && f.Answer.Status == wire.StatusFresh && f.Answer.Complete()
}

// decideService answers a query for the service's own name. An A or AAAA query gets SERVFAIL if the
// backend list is stale or incomplete and has no address at all. If the list has addresses of only
// the other IP family, the reply is NOERROR without records, because some resolvers abandon both
// families after one SERVFAIL.
func (s *service) decideService(qtype uint16) decision {
	d := s.decision
	switch {
	case s.table == nil:
	case qtype == dns.TypeSRV, qtype == dns.TypeANY:
		d.rrtype, d.targets = dns.TypeSRV, s.srv
	case isAddressType(qtype) && len(s.v4)+len(s.v6) == 0 && (s.stale || !s.complete):
		return servfail("service %s has no known address, but its backend list may be out of date: %s", s.service, s.reason)
	case qtype == dns.TypeA:
		d.rrtype, d.targets = qtype, s.v4
	case qtype == dns.TypeAAAA:
		d.rrtype, d.targets = qtype, s.v6
	}
	return d
}

func isAddressType(qtype uint16) bool { return qtype == dns.TypeA || qtype == dns.TypeAAAA }

// decideBackend answers a query for the name of one backend, given in lower case.
func (s *service) decideBackend(backend string, qtype uint16) decision {
	if s.table == nil {
		return s.decision
	}
	switch matches := s.hosts[backend]; {
	case len(matches) == 1 && isAddressType(qtype) && !matches[0].ip.IsValid() && s.stale:
		return servfail("this backend of service %s had a host name when last observed, but may have an address now: %s", s.service, s.reason)
	case len(matches) == 1:
		return s.withAddress(matches[0], qtype)
	case len(matches) > 1:
		return servfail("backends of service %s differ only in letter case, which DNS ignores", s.service)
	case s.stale || !s.complete:
		return servfail("service %s has no such backend, but its backend list may be out of date: %s", s.service, s.reason)
	}
	return decision{rcode: dns.RcodeNameError, validUntil: s.validUntil}
}

// withAddress adds the address record of t to the decision if t has one that matches qtype.
func (d decision) withAddress(t target, qtype uint16) decision {
	if t.ip.IsValid() && (qtype == t.addressType() || qtype == dns.TypeANY) {
		d.rrtype, d.targets = t.addressType(), []target{t}
	}
	return d
}
