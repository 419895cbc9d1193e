package webapi

import (
	"fmt"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"golang.org/x/net/idna"
)

const digits = "0123456789"

var (
	domains      = idna.New(idna.MapForLookup(), idna.BidiRule(), idna.StrictDomainName(false), idna.CheckHyphens(false))
	endsInNumber = regexp.MustCompile(`(^|\.)([0-9]+|0x[0-9a-f]*)\.?$`)
)

// parseHost returns the canonical form of a host. Only special schemes have domains and IPv4.
func parseHost(host string, special bool) (string, bool) {
	const forbidden = "\x00 #/:<>?@[\\]^|"
	if strings.HasPrefix(host, "[") && strings.HasSuffix(host, "]") {
		ip, err := netip.ParseAddr(host[1 : len(host)-1])
		if b := ip.As16(); ip.Is4In6() {
			// netip would write the last four bytes in decimal.
			return fmt.Sprintf("[::ffff:%x:%x]", int(b[12])<<8|int(b[13]), int(b[14])<<8|int(b[15])), ip.Zone() == ""
		}
		return "[" + ip.String() + "]", err == nil && ip.Is6() && ip.Zone() == ""
	}
	if !special {
		return escape(host, ""), !strings.ContainsAny(host, forbidden)
	}
	var err error
	if host = unescape(host); utf8.RuneCountInString(host) < len(host) {
		host, err = domains.ToASCII(host)
	}
	if host = strings.ToLower(host); err != nil || host == "" || escape(host, forbidden+"%") != host {
		return "", false
	}
	if endsInNumber.MatchString(host) {
		return parseIPv4(host)
	}
	return host, true
}

// parseIPv4 accepts the short, octal and hexadecimal forms too, so that a script which compares
// hosts sees one spelling of each address.
func parseIPv4(host string) (string, bool) {
	var ip uint64
	numbers := strings.Split(strings.TrimSuffix(host, "."), ".")
	for i, number := range numbers {
		base, bits := 10, 8
		if hex, ok := strings.CutPrefix(number, "0x"); ok {
			number, base = "0"+hex, 16
		} else if strings.HasPrefix(number, "0") {
			base = 8
		}
		if i == len(numbers)-1 {
			bits = 32 - 8*i
		}
		n, err := strconv.ParseUint(number, base, bits)
		if err != nil || i > 3 {
			return "", false
		}
		ip = ip<<bits | n
	}
	return fmt.Sprintf("%d.%d.%d.%d", byte(ip>>24), byte(ip>>16), byte(ip>>8), byte(ip)), true
}
