package zone

import (
	"fmt"
	"strings"
	"time"

	"github.com/miekg/dns"
)

// Sizes in bytes.
const (
	maxUDP      = 1232 // no path splits that into fragments
	maxReason   = 200
	headerSize  = 12 + 5 // with what the question takes beside its name
	optSize     = 11
	errorSize   = 6
	partialSize = errorSize + 80 // of the extended error of an answer in which not all fit
)

// deniedTTL is for how many seconds at most it may be remembered that there is nothing: a first backend is soon found.
const deniedTTL = 1

// reply answers a query. turn is a random number, which says with which backend the answer begins.
func (z *zone) reply(query *dns.Msg, tcp bool, turn uint32, now time.Time) (*dns.Msg, verdict) {
	var v verdict
	switch asked := query.IsEdns0(); {
	case query.Opcode != dns.OpcodeQuery:
		v.rcode = dns.RcodeNotImplemented
	case len(query.Question) != 1:
		v.rcode = dns.RcodeFormatError
	case asked != nil && asked.Version() != 0:
		v.rcode = dns.RcodeBadVers
	default:
		v = z.judge(query.Question[0], now)
	}
	m := new(dns.Msg).SetRcode(query, v.rcode)
	m.Authoritative = v.rcode == dns.RcodeSuccess || v.rcode == dns.RcodeNameError
	limit, used := dns.MinMsgSize, headerSize
	opt := &dns.OPT{Hdr: dns.RR_Header{Name: ".", Rrtype: dns.TypeOPT, Class: maxUDP}}
	asked := query.IsEdns0()
	if asked != nil {
		opt.SetDo(asked.Do())
		limit, used = min(max(int(asked.UDPSize()), limit), maxUDP), used+optSize+v.explain(opt)
	}
	if tcp {
		limit = dns.MaxMsgSize
	}
	ttl := uint32(min(max(v.until.Sub(now), 0), maxTTL) / time.Second)
	switch {
	case len(v.targets) > 0:
		room := limit - used - len(m.Question[0].Name)
		switch fits := v.fill(m, room, turn, ttl); {
		case fits:
		case !tcp:
			m.Truncated = true
		case asked != nil:
			v.fill(m, room-partialSize, turn, ttl)
			verdict{reason: fmt.Sprintf("only %d of %d records fit; the next answer has others", len(m.Answer), len(v.targets))}.explain(opt)
		}
	case v.kind == dns.TypeSOA:
		m.Answer = []dns.RR{z.soa(ttl)}
	case m.Authoritative:
		m.Ns = []dns.RR{z.soa(min(ttl, deniedTTL))}
	}
	if asked != nil {
		m.Extra = append(m.Extra, opt)
	}
	if len(v.targets) == 0 {
		m.Truncate(limit)
	} else {
		m.Compress = m.Len() > min(limit, maxUDP) // it takes time
	}
	return m, v
}

// explain adds the extended error (RFC 8914), if there is one, and returns its size.
func (v verdict) explain(opt *dns.OPT) int {
	if v.reason == "" && !v.stale {
		return 0
	}
	e := &dns.EDNS0_EDE{InfoCode: dns.ExtendedErrorCodeOther, ExtraText: strings.ToValidUTF8(v.reason[:min(len(v.reason), maxReason)], "")}
	if v.stale {
		e.InfoCode = dns.ExtendedErrorCodeStaleAnswer
	}
	opt.Option = append(opt.Option, e)
	return errorSize + len(e.ExtraText)
}

// fill puts in as many records as have room, and tells whether all had. In what room is left come the addresses of SRV targets.
func (v verdict) fill(m *dns.Msg, room int, turn, ttl uint32) (fits bool) {
	n := len(v.targets)
	first := int(turn % uint32(n))
	m.Answer = make([]dns.RR, 0, min(n, 64))
	for i := range n {
		rr, size := v.targets[(first+i)%n].record(m.Question[0].Name, v.kind, ttl)
		if room -= size; room < 0 {
			return false
		}
		m.Answer = append(m.Answer, rr)
	}
	if v.kind != dns.TypeSRV {
		return true
	}
	m.Extra = make([]dns.RR, 0, n+1)
	added := map[string]bool{}
	for _, t := range v.targets {
		if !t.ip.IsValid() || added[t.name] {
			continue
		}
		rr, size := t.record(t.name, t.family(), ttl)
		if room -= size + len(t.name); room < 0 { // its owner may be too far away to point to
			break
		}
		added[t.name], m.Extra = true, append(m.Extra, rr)
	}
	return true
}

// soa tells resolvers for how long a denial holds. Nobody copies the zone, so its other numbers mean nothing.
func (z *zone) soa(ttl uint32) dns.RR {
	return &dns.SOA{
		Hdr: dns.RR_Header{Name: z.origin, Rrtype: dns.TypeSOA, Class: dns.ClassINET, Ttl: ttl},
		Ns:  z.origin, Mbox: z.origin, Serial: 1, Refresh: 3600, Retry: 600, Expire: 86400, Minttl: min(ttl, deniedTTL),
	}
}
