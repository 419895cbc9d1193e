package serve

import (
	"errors"
	"slices"

	"muster/cmd/muster/cli"
	"muster/functions/resolve/zone"
	"muster/wire"
)

// listenDNS binds the DNS server for service discovery (the --dns flag) to addr. origin is the
// domain of the zone that it serves. listenDNS returns nil if addr is empty. functions names the
// functions that this process serves; empty means all. They must include "resolve", which supplies
// the DNS records.
func listenDNS(addr cli.Address, origin zone.Origin, functions []string) (*zone.Server, error) {
	if addr == "" {
		return nil, nil
	}
	if len(functions) > 0 && !slices.Contains(functions, wire.Resolve) {
		return nil, cli.Exit(cli.Usage, errors.New("--dns requires the function resolve: add it to the functions to run"))
	}
	return zone.Listen(string(addr), origin)
}

// dnsReadyField returns the " dns=ADDR" field of the "ready" line that the process prints at
// startup, or "" if s is nil.
func dnsReadyField(s *zone.Server) string {
	if s == nil {
		return ""
	}
	return " dns=" + s.Addr()
}
