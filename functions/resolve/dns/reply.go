package dns

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	mdns "github.com/miekg/dns"

	"muster/runtime/store"
)

// This file parses and validates the packets that DNS servers send in reply to a query.

// replyKind classifies a reply.
type replyKind int

const (
	found           replyKind = iota + 1 // the reply has records of the requested type
	absent                               // there are no such records: NXDOMAIN or NODATA
	truncated                            // retry over TCP
	ednsUnsupported                      // retry without EDNS
	failed                               // no server gave a usable answer
	unrelated                            // malformed, or not a reply to this query; wait for another packet
)

// reply is the outcome of a query for one name and record type.
type reply struct {
	kind        replyKind
	srv         []*mdns.SRV   // records of an SRV query, in the order received
	addrs       []netip.Addr  // addresses of an A or AAAA query, in the order received
	glue        map[key]reply // address records in the additional section of an SRV reply, by name and type
	ttl         time.Duration // smallest TTL of the records used, not clamped; -1 until a record is added
	reason      string        // explanation, if kind is absent or failed
	timedOut    bool          // failed because no packet arrived
	aliasTarget string        // failed because the answer ends in a CNAME to this name
	aborted     bool          // failed because the caller canceled, not because of a server
	arrivedAt   time.Time     // arrival time; set by the caller of parseReply
}

// defaultNegativeTTL is the TTL of a negative answer that has no SOA record. It equals maxEmptyTTL,
// the cap on the TTL of any negative answer.
const defaultNegativeTTL = maxEmptyTTL

func failedf(format string, args ...any) reply {
	return reply{kind: failed, reason: fmt.Sprintf(format, args...)}
}

// parseReply classifies a packet as the reply to query. It uses records only from a packet that
// parses completely, because accepting half of the records would drop the remaining backends.
func parseReply(query *mdns.Msg, packet []byte) reply {
	m := new(mdns.Msg)
	err := store.CatchPanic(func() error { return m.Unpack(packet) })
	if len(packet) < headerSize || m.Id != query.Id || !m.Response || m.Opcode != mdns.OpcodeQuery {
		return reply{kind: unrelated}
	}
	hasQuestion := len(m.Question) > 0
	if hasQuestion && (len(m.Question) != 1 || !sameQuestion(m.Question[0], query.Question[0])) {
		return reply{kind: unrelated}
	}
	if m.Rcode != mdns.RcodeSuccess && m.Rcode != mdns.RcodeNameError && err == nil && (hasQuestion || len(m.Answer) == 0) {
		return errorReply(m.Rcode, query.IsEdns0() != nil) // Some servers send errors as a bare header.
	}
	if m.Truncated {
		return reply{kind: truncated}
	}
	// Unpack accepts a packet that has fewer records than its header announces.
	if err != nil || len(m.Question) != sectionCount(packet, 0) || len(m.Answer) != sectionCount(packet, 1) || len(m.Ns) != sectionCount(packet, 2) || len(m.Extra) != sectionCount(packet, 3) {
		return reply{kind: unrelated}
	}
	if hasQuestion {
		return readRecords(m)
	}
	// Some servers omit the question section. A reply with matching records is still accepted,
	// because each record carries its name and type. A negative answer has nothing that ties it to
	// the question, so it counts as a failure.
	m.Question = query.Question
	if r := readRecords(m); r.kind == found {
		return r
	}
	return failedf("reply without a question section")
}

// errorReply converts a response code other than NOERROR and NXDOMAIN into a reply. edns is true if
// the query used EDNS. Servers that do not support EDNS, or our version of it, reject such queries
// with one of three codes.
func errorReply(code int, edns bool) reply {
	if edns && slices.Contains([]int{mdns.RcodeFormatError, mdns.RcodeNotImplemented, mdns.RcodeBadVers}, code) {
		return reply{kind: ednsUnsupported}
	}
	return failedf("%s", rcodeName(code))
}

const headerSize = 12

// sectionCount returns the number of entries that the header announces for section i. The sections
// are question (0), answer, authority and additional.
func sectionCount(packet []byte, i int) int { return int(binary.BigEndian.Uint16(packet[4+2*i:])) }

func sameQuestion(a, b mdns.Question) bool {
	return a.Qtype == b.Qtype && a.Qclass == b.Qclass && sameName(a.Name, b.Name)
}

func sameName(a, b string) bool { return mdns.CanonicalName(a) == mdns.CanonicalName(b) }

func rcodeName(code int) string {
	if s, ok := mdns.RcodeToString[code]; ok {
		return s
	}
	return fmt.Sprintf("RCODE %d", code)
}

// maxAliases limits the length of a CNAME chain, and thereby ends CNAME loops.
const maxAliases = 16

// readRecords extracts the requested records from a complete NOERROR or NXDOMAIN message, following
// CNAMEs within the message.
func readRecords(m *mdns.Msg) reply {
	name, qtype := mdns.CanonicalName(m.Question[0].Name), m.Question[0].Qtype
	r := reply{kind: found, ttl: -1}
	aliases, unusable := 0, ""
	for {
		next := ""
		for _, rr := range m.Answer {
			if rr.Header().Class != mdns.ClassINET || mdns.CanonicalName(rr.Header().Name) != name {
				continue
			}
			if alias, ok := rr.(*mdns.CNAME); ok {
				next = mdns.CanonicalName(alias.Target)
				r.lowerTTL(rr)
			} else if rr.Header().Rrtype == qtype {
				if reason := r.add(rr); reason != "" {
					unusable = reason
					continue
				}
				r.lowerTTL(rr)
			}
		}
		if next == "" || len(r.srv)+len(r.addrs) > 0 {
			break
		}
		if aliases++; aliases > maxAliases {
			return failedf("CNAME chain is too long or loops")
		}
		name = next
	}
	if len(r.srv)+len(r.addrs) == 0 {
		if unusable != "" {
			return failedf("%s", unusable)
		}
		negative := readNegative(m, aliases > 0)
		if negative.kind == failed && aliases > 0 {
			negative.aliasTarget, negative.ttl = name, r.ttl
		}
		return negative
	}
	if m.Rcode != mdns.RcodeSuccess {
		return failedf("NXDOMAIN with records")
	}
	if qtype == mdns.TypeSRV {
		r.glue = readGlue(m.Extra)
	}
	return r
}

// readNegative classifies a message without the requested records. aliased is true if the answer
// contains a CNAME for the name. The records count as absent if the message is NXDOMAIN, has a SOA
// record, or is empty and comes from an authoritative or recursive server. A referral, an
// unresolved CNAME or records for other names show only that this server lacks the data, and count
// as a failure.
func readNegative(m *mdns.Msg, aliased bool) reply {
	r := reply{kind: absent, ttl: -1, reason: "no records"}
	isReferral := false
	for _, rr := range m.Ns {
		switch rr := rr.(type) {
		case *mdns.SOA:
			r.lowerTTL(rr)
			r.ttl = min(r.ttl, ttlDuration(rr.Minttl))
		case *mdns.NS:
			isReferral = true
		}
	}
	hasSOA := r.ttl >= 0
	if !hasSOA {
		r.ttl = defaultNegativeTTL
	}
	switch {
	case m.Rcode == mdns.RcodeNameError:
		r.reason = "NXDOMAIN"
	case hasSOA:
	case aliased:
		return failedf("CNAME without the records of its target")
	case len(m.Answer) > 0:
		return failedf("records that do not answer the question")
	case isReferral:
		return failedf("referral to other servers")
	case !m.Authoritative && !m.RecursionAvailable:
		return failedf("empty answer from a server that is neither authoritative nor recursive")
	}
	return r
}

// readGlue returns the usable addresses in the additional section, by name and record type.
func readGlue(extra []mdns.RR) map[key]reply {
	glue := map[key]reply{}
	for _, rr := range extra {
		h := rr.Header()
		if h.Class != mdns.ClassINET || !slices.Contains(addressTypes, h.Rrtype) {
			continue
		}
		k := key{mdns.CanonicalName(h.Name), h.Rrtype}
		r, ok := glue[k]
		if !ok {
			r = reply{kind: found, ttl: -1}
		}
		if r.add(rr) == "" {
			r.lowerTTL(rr)
			glue[k] = r
		}
	}
	return glue
}

// add adds a record to the reply. If the record is unusable, add returns the reason instead.
func (r *reply) add(rr mdns.RR) (reason string) {
	var raw []byte
	switch rr := rr.(type) {
	case *mdns.SRV:
		r.srv = append(r.srv, rr)
		return ""
	case *mdns.AAAA:
		raw = rr.AAAA.To16()
	case *mdns.A:
		raw = rr.A.To4()
	}
	a, ok := netip.AddrFromSlice(raw)
	if !ok {
		return "a record without an address"
	}
	if reason := Unusable(a); reason != "" {
		return "no client can use " + a.String() + " (" + reason + ")"
	}
	r.addrs = append(r.addrs, a)
	return ""
}

// lowerTTL reduces the reply's TTL to that of rr if that is smaller.
func (r *reply) lowerTTL(rr mdns.RR) {
	if t := ttlDuration(rr.Header().Ttl); r.ttl < 0 || t < r.ttl {
		r.ttl = t
	}
}

// ttlDuration converts a TTL in seconds. A TTL with the top bit set counts as 0
// (RFC 2181, section 8).
func ttlDuration(ttl uint32) time.Duration {
	if ttl > 1<<31-1 {
		return 0
	}
	return time.Duration(ttl) * time.Second
}

func clampTTL(ttl, limit time.Duration) time.Duration { return min(max(ttl, minTTL), limit) }

// remainingTTL returns the clamped TTL that is left at time at. If at is before the reply's
// arrival, that is the full TTL.
func (r reply) remainingTTL(at time.Time) time.Duration {
	return clampTTL(clampTTL(r.ttl, maxTTL)-max(0, at.Sub(r.arrivedAt)), maxTTL)
}

// hosts returns the distinct SRV targets, sorted. It omits the target ".", which means that the
// service is not available (RFC 2782).
func (r reply) hosts() []string {
	var hosts []string
	for _, s := range r.srv {
		if s.Target != "." {
			hosts = append(hosts, mdns.CanonicalName(s.Target))
		}
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// maxReason is the maximum length of Result.Reason in bytes.
const maxReason = 300

// truncateReason shortens a reason to at most maxReason bytes. Text from packets has already been
// escaped to printable ASCII, so cutting it at any byte leaves valid UTF-8.
func truncateReason(reason string) string {
	reason = strings.ToValidUTF8(reason, "?")
	if len(reason) > maxReason {
		return strings.TrimRight(reason[:maxReason-3], " ;,") + "..."
	}
	return reason
}
