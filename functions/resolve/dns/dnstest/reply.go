package dnstest

import (
	"fmt"

	mdns "github.com/miekg/dns"
)

// Reply is a scripted response of the test DNS server to one query. Create one with the functions
// in this file. They panic on invalid input.
type Reply struct {
	packets func(query *mdns.Msg, network string) [][]byte // network is "udp" or "tcp"
}

// message returns a Reply that sends one well-formed, authoritative message, completed by fill.
func message(fill func(m *mdns.Msg, network string)) Reply {
	return Reply{func(query *mdns.Msg, network string) [][]byte {
		m := new(mdns.Msg)
		m.SetReply(query)
		m.Authoritative = true
		m.Compress = true
		fill(m, network)
		if size := maxUDPSize(query); network == "udp" && m.Len() > size {
			m.Truncate(size)
		}
		packet, err := m.Pack()
		if err != nil {
			panic(fmt.Sprintf("dnstest: pack: %v", err))
		}
		return [][]byte{packet}
	}}
}

// maxUDPSize returns the largest UDP reply that the query allows.
func maxUDPSize(query *mdns.Msg) int {
	if opt := query.IsEdns0(); opt != nil {
		return int(opt.UDPSize())
	}
	return mdns.MinMsgSize
}

// Records answers with the given records, which are in zone file syntax, in the given order.
func Records(records ...string) Reply { return RecordsAndGlue(records, nil) }

// RecordsAndGlue is like [Records], and also puts the glue records into the additional section.
func RecordsAndGlue(records, glue []string) Reply {
	answer, extra := parseAll(records), parseAll(glue)
	return message(func(m *mdns.Msg, _ string) { m.Answer, m.Extra = answer, extra })
}

// Referral refers the client to other name servers, with the records in the authority section.
func Referral(records ...string) Reply {
	ns := parseAll(records)
	return message(func(m *mdns.Msg, _ string) { m.Authoritative, m.Ns = false, ns })
}

// Truncated sets the truncation bit over UDP, and returns the records over TCP. If no records are
// given, it sets the truncation bit over TCP too.
func Truncated(records ...string) Reply {
	answer := parseAll(records)
	return message(func(m *mdns.Msg, network string) {
		if m.Truncated = network == "udp" || len(answer) == 0; !m.Truncated {
			m.Answer = answer
		}
	})
}

// Code replies with the named response code, such as "SERVFAIL".
func Code(name string) Reply {
	code, ok := mdns.StringToRcode[name]
	if name == "BADVERS" { // BADVERS shares code 16 with BADSIG, and the library lists only the latter.
		code, ok = mdns.RcodeBadVers, true
	}
	if !ok {
		panic("dnstest: unknown response code: " + name)
	}
	return message(func(m *mdns.Msg, _ string) {
		if m.Rcode = code; code > 0xF { // Codes above 15 need an EDNS record for their upper bits.
			m.SetEdns0(mdns.DefaultMsgSize, false)
		}
	})
}

// WithoutEDNS simulates a server without EDNS support. It sends rejection to queries that use EDNS,
// and r to all others.
func WithoutEDNS(rejection, r Reply) Reply {
	return Reply{func(query *mdns.Msg, network string) [][]byte {
		if query.IsEdns0() != nil {
			return rejection.packets(query, network)
		}
		return r.packets(query, network)
	}}
}

// WithoutQuestion sends r without its question section, as some servers do.
func WithoutQuestion(r Reply) Reply {
	return Changed(r, func(p []byte) []byte {
		m := new(mdns.Msg)
		if err := m.Unpack(p); err != nil {
			panic(fmt.Sprintf("dnstest: unpack: %v", err))
		}
		m.Question = nil
		p, err := m.Pack()
		if err != nil {
			panic(fmt.Sprintf("dnstest: pack: %v", err))
		}
		return p
	})
}

// ServFail replies with SERVFAIL.
func ServFail() Reply { return Code("SERVFAIL") }

// Refused replies with REFUSED.
func Refused() Reply { return Code("REFUSED") }

// NXDomain replies that the name does not exist. minimum is the negative TTL in seconds.
func NXDomain(minimum uint32) Reply {
	return message(func(m *mdns.Msg, _ string) {
		m.Rcode, m.Ns = mdns.RcodeNameError, soa(minimum)
	})
}

// NoData replies that the name has no records of the queried type. minimum is the negative TTL in
// seconds.
func NoData(minimum uint32) Reply {
	return message(func(m *mdns.Msg, _ string) { m.Ns = soa(minimum) })
}

// NoDataBare is like [NoData], but without a SOA record.
func NoDataBare() Reply { return message(func(*mdns.Msg, string) {}) }

// Silent sends nothing. Over TCP, the server closes the connection.
func Silent() Reply { return Raw() }

// Raw sends the given packets unchanged.
func Raw(packets ...[]byte) Reply {
	return Reply{func(*mdns.Msg, string) [][]byte { return packets }}
}

// Garbage sends bytes that are not a DNS message.
func Garbage() Reply { return Raw([]byte("\x00\xff\xfe this is no answer \x80\x81")) }

// HeaderOnly sends only the 12-byte header of r, with the section counts unchanged.
func HeaderOnly(r Reply) Reply {
	return Changed(r, func(p []byte) []byte { return p[:12] })
}

// Changed sends the packets of r after passing each through change, for example to corrupt them.
func Changed(r Reply, change func(packet []byte) []byte) Reply {
	return Reply{func(query *mdns.Msg, network string) [][]byte {
		packets := r.packets(query, network)
		for i := range packets {
			packets[i] = change(packets[i])
		}
		return packets
	}}
}

// WrongID sends r with a message ID that does not match the query.
func WrongID(r Reply) Reply {
	return Changed(r, func(p []byte) []byte { p[0] ^= 0xff; return p })
}

// WrongName sends r as the reply to a query for a different name.
func WrongName(r Reply) Reply {
	return Reply{func(query *mdns.Msg, network string) [][]byte {
		other := query.Copy()
		other.Question[0].Name = "other.invalid."
		return r.packets(other, network)
	}}
}

// Then sends several replies to one query, in order, such as a forged reply and then the real one.
func Then(replies ...Reply) Reply {
	return Reply{func(query *mdns.Msg, network string) [][]byte {
		var all [][]byte
		for _, r := range replies {
			all = append(all, r.packets(query, network)...)
		}
		return all
	}}
}

func soa(minimum uint32) []mdns.RR {
	return parseAll([]string{fmt.Sprintf(". 3600 IN SOA ns.invalid. host.invalid. 1 3600 600 86400 %d", minimum)})
}

func parseAll(records []string) []mdns.RR {
	var all []mdns.RR
	for _, r := range records {
		all = append(all, parse(r))
	}
	return all
}

func parse(record string) mdns.RR {
	rr, err := mdns.NewRR(record)
	if err != nil || rr == nil {
		panic(fmt.Sprintf("dnstest: record %q: %v", record, err))
	}
	return rr
}
