package zone

import (
	"fmt"
	"strings"
	"time"

	"github.com/miekg/dns"
)

// This file builds the DNS reply to a query for a service, and shortens the reply if it exceeds the
// size limit for UDP or TCP. A decision is the full content of the reply, before any shortening. It
// has one target for each of the service's backends to list.

// Sizes in bytes.
const (
	maxUDP      = 1232           // largest UDP reply; avoids IP fragmentation
	maxReason   = 200            // longest text of an extended DNS error
	headerSize  = 12 + 5         // message header, plus the question without the text of its name
	optSize     = 11             // EDNS OPT record without options
	errorSize   = 6              // extended DNS error without its text
	partialSize = errorSize + 80 // reserved for the extended error that marks a partial answer
)

// negativeTTL is the maximum time in seconds for which a negative answer may be cached. It is short
// so that clients soon find a service's first backend.
const negativeTTL = 1

// reply builds the reply to a query, and also returns the decision on which the reply is based.
// rotation is a random number that selects the first backend in the answer, to spread load.
func (z *zone) reply(query *dns.Msg, tcp bool, rotation uint32, now time.Time) (*dns.Msg, decision) {
	var d decision
	switch edns := query.IsEdns0(); {
	case query.Opcode != dns.OpcodeQuery:
		d.rcode = dns.RcodeNotImplemented
	case len(query.Question) != 1:
		d.rcode = dns.RcodeFormatError
	case edns != nil && edns.Version() != 0:
		d.rcode = dns.RcodeBadVers
	default:
		d = z.decide(query.Question[0], now)
	}
	m := new(dns.Msg).SetRcode(query, d.rcode)
	m.Authoritative = d.rcode == dns.RcodeSuccess || d.rcode == dns.RcodeNameError
	limit, used := dns.MinMsgSize, headerSize
	opt := &dns.OPT{Hdr: dns.RR_Header{Name: ".", Rrtype: dns.TypeOPT, Class: maxUDP}}
	edns := query.IsEdns0()
	if edns != nil {
		opt.SetDo(edns.Do())
		limit, used = min(max(int(edns.UDPSize()), limit), maxUDP), used+optSize+d.addExtendedError(opt)
	}
	if tcp {
		limit = dns.MaxMsgSize
	}
	ttl := uint32(min(max(d.validUntil.Sub(now), 0), maxTTL) / time.Second)
	switch {
	case len(d.targets) > 0:
		space := limit - used - len(m.Question[0].Name)
		switch fits := d.fill(m, space, rotation, ttl); {
		case fits:
		case !tcp:
			m.Truncated = true
		case edns != nil: // too large even for TCP: send a partial answer, and say so in an extended error
			d.fill(m, space-partialSize, rotation, ttl)
			decision{reason: fmt.Sprintf("only %d of %d records fit; query again for others", len(m.Answer), len(d.targets))}.addExtendedError(opt)
		}
	case d.rrtype == dns.TypeSOA:
		m.Answer = []dns.RR{z.soa(ttl)}
	case m.Authoritative:
		m.Ns = []dns.RR{z.soa(min(ttl, negativeTTL))}
	}
	if edns != nil {
		m.Extra = append(m.Extra, opt)
	}
	if len(d.targets) == 0 {
		m.Truncate(limit)
	} else {
		m.Compress = m.Len() > min(limit, maxUDP) // Compression is slow, so use it only if needed.
	}
	return m, d
}

// addExtendedError adds an extended DNS error (RFC 8914) to opt if the decision is stale or has a
// reason. It returns the number of bytes added.
func (d decision) addExtendedError(opt *dns.OPT) int {
	if d.reason == "" && !d.stale {
		return 0
	}
	e := &dns.EDNS0_EDE{InfoCode: dns.ExtendedErrorCodeOther, ExtraText: strings.ToValidUTF8(d.reason[:min(len(d.reason), maxReason)], "")}
	if d.stale {
		e.InfoCode = dns.ExtendedErrorCodeStaleAnswer
	}
	opt.Option = append(opt.Option, e)
	return errorSize + len(e.ExtraText)
}

// fill adds as many answer records as fit into space bytes, and reports whether all of them fit.
// Any remaining space is used for the addresses of SRV targets, in the additional section.
func (d decision) fill(m *dns.Msg, space int, rotation, ttl uint32) (fits bool) {
	n := len(d.targets)
	first := int(rotation % uint32(n))
	m.Answer = make([]dns.RR, 0, min(n, 64))
	for i := range n {
		rr, size := d.targets[(first+i)%n].record(m.Question[0].Name, d.rrtype, ttl)
		if space -= size; space < 0 {
			return false
		}
		m.Answer = append(m.Answer, rr)
	}
	if d.rrtype != dns.TypeSRV {
		return true
	}
	m.Extra = make([]dns.RR, 0, n+1)
	added := map[string]bool{}
	for _, t := range d.targets {
		if !t.ip.IsValid() || added[t.name] {
			continue
		}
		rr, size := t.record(t.name, t.addressType(), ttl)
		if space -= size + len(t.name); space < 0 { // Count the name in full, in case it cannot be compressed.
			break
		}
		added[t.name], m.Extra = true, append(m.Extra, rr)
	}
	return true
}

// soa returns the zone's SOA record, which gives resolvers the TTL of negative answers. The zone is
// never transferred, so the serial, refresh, retry and expire values are arbitrary.
func (z *zone) soa(ttl uint32) dns.RR {
	return &dns.SOA{
		Hdr: dns.RR_Header{Name: z.origin, Rrtype: dns.TypeSOA, Class: dns.ClassINET, Ttl: ttl},
		Ns:  z.origin, Mbox: z.origin, Serial: 1, Refresh: 3600, Retry: 600, Expire: 86400, Minttl: min(ttl, negativeTTL),
	}
}
