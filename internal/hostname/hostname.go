// Package hostname holds the one rule for host names, which flags and service addresses share.
package hostname

import (
	"regexp"
	"strconv"
	"strings"
)

var pattern = regexp.MustCompile(`^(\w([\w-]{0,61}\w)?\.)*(\w([\w-]{0,61}\w)?)\.?$`)

// Valid reports whether name is a host name by RFC 1123, so a label may begin with a digit. It also
// allows a final dot, and the underscores that container names have. If the last label is a number,
// name is taken for a mistyped IPv4 address.
func Valid(name string) bool {
	if len(name) > 253 || !pattern.MatchString(name) {
		return false
	}
	name = strings.TrimSuffix(name, ".")
	_, err := strconv.ParseUint(name[strings.LastIndexByte(name, '.')+1:], 10, 64)
	return err != nil
}
