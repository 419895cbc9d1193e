package dns

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"net/netip"
	"strings"
)

// This file validates DNS names and server addresses, and derives backend names from SRV targets.

// Length limits of a DNS name in text form, without the trailing dot. 253 characters correspond to
// the 255 bytes of the wire format (RFC 1035).
const (
	maxDomain = 253
	maxLabel  = 63
)

var errName = errors.New("not a DNS name: labels of 1 to 63 letters, digits, _ or -, joined by dots, 253 characters at most")

// CheckName validates an SRV name, with or without a trailing dot. Labels may contain only ASCII
// letters, digits, underscores and hyphens, although DNS allows more. The error does not include
// the name.
func CheckName(name string) error {
	name = strings.TrimSuffix(name, ".")
	if len(name) > maxDomain {
		return errName
	}
	for label := range strings.SplitSeq(name, ".") {
		if label == "" || len(label) > maxLabel || strings.ContainsFunc(label, notNameRune) {
			return errName
		}
	}
	return nil
}

var errServer = errors.New("not the address of a DNS server: an IP address and a port, IPv6 in brackets, as in [::1]:53")

// CheckServer validates the address of a DNS server: an IP literal and a port, with IPv6 in
// brackets. Host names are rejected, because resolving them would need another DNS server. Port 0
// and unspecified or multicast addresses are rejected too. The error does not include the address.
func CheckServer(addr string) error {
	a, err := netip.ParseAddrPort(addr)
	if err != nil || a.Port() == 0 || a.Addr().IsUnspecified() || a.Addr().IsMulticast() ||
		strings.ContainsFunc(a.Addr().Zone(), notZoneRune) {
		return errServer
	}
	return nil
}

func notNameRune(r rune) bool { return !alphanumeric(r) && r != '_' && r != '-' }
func notZoneRune(r rune) bool { return notNameRune(r) && r != '.' }

func alphanumeric(r rune) bool {
	return r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9'
}

// maxName is the length of the longest backend name.
const maxName = 64

// assignNames gives each target a unique Name; the targets must differ in host or address. Every
// target starts at level 0, the first label of its host. While several targets have the same name,
// all of them move to the next level, which has a more specific suffix. The names therefore depend
// only on the set of targets, not on their order.
func assignNames(targets []Target) {
	level := make([]int, len(targets))
	for {
		byName := map[string][]int{}
		for i := range targets {
			targets[i].Name = candidateName(targets[i], level[i])
			byName[targets[i].Name] = append(byName[targets[i].Name], i)
		}
		changed := false
		for _, indexes := range byName {
			if len(indexes) == 1 {
				continue
			}
			for _, i := range indexes {
				if level[i] < lastLevel {
					level[i]++
					changed = true
				}
			}
		}
		if !changed {
			return
		}
	}
}

// lastLevel is the highest naming level. Its names are unique unless 128 bits of SHA-256 collide.
const lastLevel = 5

// candidateName returns the name of a target at a level. For web0.example.org:80 with an IPv6
// address, the levels are web0, web0-v6, web0-80, web0-80-v6, and web0 with a short or long hash.
func candidateName(t Target, level int) string {
	host, port := t.Host, ""
	if i := strings.LastIndexByte(host, ':'); i >= 0 {
		host, port = host[:i], host[i+1:]
	}
	version := "-v4"
	if recordType(t.Address) == "AAAA" {
		version = "-v6"
	}
	sum := sha256.Sum256([]byte(t.Host + " " + t.Address))
	suffix := [...]string{
		"", version, "-" + port, "-" + port + version, "-" + hex.EncodeToString(sum[:4]), "-" + hex.EncodeToString(sum[:16]),
	}[level]
	label := nameLabel(host)
	return label[:min(len(label), maxName-len(suffix))] + suffix
}

// nameLabel converts the first label of host into a valid backend name.
func nameLabel(host string) string {
	label, _, _ := strings.Cut(host, ".")
	label = strings.Map(func(r rune) rune {
		if notNameRune(r) {
			return '-'
		}
		return r
	}, label)
	label = strings.TrimLeft(label, "_-")
	if label == "" {
		return "backend"
	}
	return label
}
