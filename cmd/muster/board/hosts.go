package board

import (
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

// checkHost reports whether the request's Host header is a loopback name or one of hosts, with any
// port. Otherwise it responds with an error. Without the check, any web site could read a board on
// loopback through its visitor's browser, by resolving its own name to 127.0.0.1 (DNS rebinding).
func checkHost(w http.ResponseWriter, r *http.Request, hosts []string) bool {
	host := hostOf(r.Host)
	ip, _ := netip.ParseAddr(host) // the zero value for a name
	if ip.IsLoopback() || host == "localhost" || strings.HasSuffix(host, ".localhost") ||
		host != "" && slices.ContainsFunc(hosts, func(h string) bool { return hostOf(h) == host }) {
		return true
	}
	http.Error(w, fmt.Sprintf("The board does not serve the host %.255q. If that name or address is yours, list it in --board-hosts.", host), http.StatusForbidden)
	return false
}

// hostOf returns the canonical form of the host in address, whose port is optional.
func hostOf(address string) string {
	if _, err := netip.ParseAddr(address); err != nil { // a bare IPv6 address seems to have a port
		address = (&url.URL{Host: address}).Hostname()
	}
	if ip, err := netip.ParseAddr(address); err == nil {
		return ip.String()
	}
	return strings.ToLower(strings.TrimSuffix(address, "."))
}
