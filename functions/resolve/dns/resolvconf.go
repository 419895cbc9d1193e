package dns

import (
	"context"
	"net"
	"strings"

	mdns "github.com/miekg/dns"
)

// maxSystemServers is how many name servers of resolv.conf are used, as in the C library.
const maxSystemServers = 3

// systemConfig is the host's resolver configuration from resolv.conf.
type systemConfig struct {
	servers []string // valid name servers, as "ip:port"
	conf    *mdns.ClientConfig
}

// readResolvConf parses a resolv.conf file. If the file is unreadable, the result has no servers.
func readResolvConf(file string) systemConfig {
	conf, err := mdns.ClientConfigFromFile(file)
	if err != nil {
		return systemConfig{}
	}
	s := systemConfig{conf: conf}
	for _, server := range conf.Servers {
		addr := net.JoinHostPort(server, conf.Port)
		if CheckServer(addr) == nil && len(s.servers) < maxSystemServers {
			s.servers = append(s.servers, addr)
		}
	}
	return s
}

// searchNames returns the absolute names to try for name, in the system resolver's order. A name
// with a trailing dot is tried only as it is. A name with fewer dots than the ndots option is tried
// with the search domains first.
func (s systemConfig) searchNames(name string) []string {
	var names []string
	for _, n := range s.conf.NameList(name) {
		if CheckName(n) == nil {
			names = append(names, mdns.CanonicalName(n))
		}
	}
	return names
}

// search queries the names in order, and resolves the targets of the first name that has SRV
// records. If no name has any, the result is a Failure if at least one query failed, and Absent if
// every query got a negative reply.
func (c *Client) search(ctx context.Context, names, servers []string) Result {
	var negative, firstFailure reply // kind is 0 until they are set
	for _, name := range names {
		srv := c.resolve(ctx, key{name, mdns.TypeSRV}, servers)
		switch {
		case srv.kind == found:
			return c.resolveTargets(ctx, srv, servers)
		case srv.kind != absent && firstFailure.kind == 0:
			firstFailure = srv
		case srv.kind == absent && negative.kind == 0:
			negative = srv
		case srv.kind == absent:
			negative.arrivedAt, negative.ttl = srv.arrivedAt, min(negative.ttl, srv.ttl)
		}
		if srv.aborted { // ctx is done
			break
		}
	}
	if firstFailure.kind != 0 {
		return failure(firstFailure.reason)
	}
	if len(names) > 1 {
		negative.reason += ", for each of " + strings.Join(names, " ")
	}
	return Result{Outcome: Absent, At: negative.arrivedAt, TTL: clampTTL(negative.ttl, maxEmptyTTL), Reason: truncateReason(negative.reason)}
}
