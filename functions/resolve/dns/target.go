package dns

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	mdns "github.com/miekg/dns"
)

// This file converts SRV and address records into the list of backends in a [Result]. An SRV target
// is a host name and port, whereas a [Target] is one backend: one address of an SRV target.

// addressTypes are the record types queried for each SRV target. Every address is a backend.
var addressTypes = []uint16{mdns.TypeAAAA, mdns.TypeA}

// buildResult combines an SRV reply with the replies to the address queries for its targets. An SRV
// target becomes a [Gap] in two cases. If it has no address at all, or port 0, the gap's Type is ""
// and the outcome changes from Answer to Partial. If one address query returned addresses and the
// other failed, Type is the record type of the failed query and the outcome is unchanged.
func buildResult(srv reply, addrReplies map[key]reply) Result {
	res := Result{Outcome: Answer, At: srv.arrivedAt, TTL: clampTTL(srv.ttl, maxTTL)}
	var reasons []string
	for _, s := range distinctSRV(srv.srv) {
		host := mdns.CanonicalName(s.Target)
		displayName := strings.TrimSuffix(host, ".")
		hostPort := displayName + ":" + strconv.Itoa(int(s.Port))
		gap := Gap{Host: hostPort, Priority: s.Priority, Weight: s.Weight}
		if s.Port == 0 {
			res.Outcome, res.Gaps, reasons = Partial, append(res.Gaps, gap), append(reasons, displayName+": port 0")
			continue
		}
		var failedTypes, failures, absences []string
		hasAddress := false
		for _, qtype := range addressTypes {
			r := addrReplies[key{host, qtype}]
			if r.kind == absent { // NXDOMAIN or NODATA
				absences = append(absences, r.reason)
				continue
			}
			if r.kind != found {
				failedTypes, failures = append(failedTypes, mdns.TypeToString[qtype]), append(failures, r.reason)
				continue
			}
			hasAddress = true
			res.TTL = min(res.TTL, r.remainingTTL(srv.arrivedAt))
			for _, a := range r.addrs {
				res.Targets = append(res.Targets, Target{
					Host: hostPort, Address: netip.AddrPortFrom(a, s.Port).String(), Priority: s.Priority, Weight: s.Weight,
				})
			}
		}
		switch {
		case !hasAddress:
			res.Outcome = Partial
		case len(failedTypes) == 1:
			gap.Type = failedTypes[0]
		default:
			continue
		}
		if len(failures) == 0 {
			failures = absences
		}
		res.Gaps = append(res.Gaps, gap)
		reasons = append(reasons, displayName+": "+strings.Join(slices.Compact(failures), ", "))
	}
	res.Targets = normalize(res.Targets)
	res.Reason = truncateReason(strings.Join(reasons, "; "))
	return res
}

// distinctSRV returns one record per host and port, and omits the target ".". Among duplicates it
// keeps the record with the lowest priority value, and then the highest weight.
func distinctSRV(records []*mdns.SRV) []*mdns.SRV {
	all := slices.DeleteFunc(slices.Clone(records), func(s *mdns.SRV) bool { return s.Target == "." })
	byHostPort := func(a, b *mdns.SRV) int {
		return cmp.Or(cmp.Compare(mdns.CanonicalName(a.Target), mdns.CanonicalName(b.Target)), cmp.Compare(a.Port, b.Port))
	}
	slices.SortFunc(all, func(a, b *mdns.SRV) int {
		return cmp.Or(byHostPort(a, b), cmp.Compare(a.Priority, b.Priority), cmp.Compare(b.Weight, a.Weight))
	})
	return slices.CompactFunc(all, func(a, b *mdns.SRV) bool { return byHostPort(a, b) == 0 })
}

// normalize removes duplicate targets, names the rest and sorts them by priority and name.
func normalize(targets []Target) []Target {
	slices.SortFunc(targets, func(a, b Target) int {
		return cmp.Or(cmp.Compare(a.Host, b.Host), cmp.Compare(a.Address, b.Address))
	})
	targets = slices.CompactFunc(targets, func(a, b Target) bool { return a.Host == b.Host && a.Address == b.Address })
	assignNames(targets)
	slices.SortFunc(targets, func(a, b Target) int {
		return cmp.Or(cmp.Compare(a.Priority, b.Priority), cmp.Compare(a.Name, b.Name))
	})
	return targets
}

// Merge returns the targets of an Answer or Partial result, plus the targets in last, the previous
// list, that match one of the result's gaps. All other targets in last are dropped. complete is
// true if nothing was taken from last and every SRV target has an address.
//
// An Empty result (the SRV target is ".") gives a complete list without targets. Absent (no SRV
// record) and Failure give last, marked as incomplete. An empty, incomplete list means that the
// backends are unknown, not that there are none.
func Merge(last []Target, r Result) (targets []Target, complete bool) {
	switch r.Outcome {
	case Absent, Failure:
		return last, false
	case Empty:
		return nil, true
	case Answer, Partial:
	}
	targets, complete = slices.Clone(r.Targets), true
	for _, g := range r.Gaps {
		if g.Type == "" {
			complete = false
		}
		for _, t := range last {
			if t.Host != g.Host || g.Type != "" && g.Type != recordType(t.Address) {
				continue
			}
			complete = false
			t.Priority, t.Weight = g.Priority, g.Weight
			targets = append(targets, t)
		}
	}
	return normalize(targets), complete
}

// recordType returns "AAAA" for a bracketed IPv6 "host:port" address, and "A" otherwise.
func recordType(address string) string {
	if strings.HasPrefix(address, "[") {
		return mdns.TypeToString[mdns.TypeAAAA]
	}
	return mdns.TypeToString[mdns.TypeA]
}
