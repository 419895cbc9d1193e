package serve

import (
	"errors"
	"slices"

	"muster/cmd/muster/cli"
	"muster/functions/resolve/zone"
	"muster/wire"
)

// listenDNS takes the port of --dns for a process with functions; nil without an address.
func listenDNS(addr cli.Address, origin zone.Origin, functions []string) (*zone.Server, error) {
	if addr == "" {
		return nil, nil
	}
	if len(functions) > 0 && !slices.Contains(functions, wire.Resolve) {
		return nil, cli.Exit(cli.Usage, errors.New("--dns answers from function resolve: name it, too"))
	}
	return zone.Listen(string(addr), origin)
}

// dnsWord is what the ready line says of DNS.
func dnsWord(s *zone.Server) string {
	if s == nil {
		return ""
	}
	return " dns=" + s.Addr()
}
