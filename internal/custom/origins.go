package custom

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"
)

var hostRegexp = regexp.MustCompile(`^([a-z0-9_.-]+|\[[0-9a-f:.]+\])(:[1-9][0-9]{0,4})?$`)

// OriginOf returns the scheme, host and port of an HTTP URL in canonical form, without a default port.
// Its error does not quote the URL, whose path or query may be confidential.
func OriginOf(address string) (string, error) {
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.User != nil || len(u.Host) > 260 || !hostRegexp.MatchString(strings.ToLower(u.Host)) {
		return "", errors.New("the URL must begin with https:// or http:// and a host in ASCII, without a user name")
	}
	defaultPort := map[string]string{"http": ":80", "https": ":443"}[u.Scheme]
	return u.Scheme + "://" + strings.TrimSuffix(strings.ToLower(u.Host), defaultPort), nil
}

// CheckOrigin returns an error unless origin is a result of [OriginOf].
func CheckOrigin(origin string) error {
	canonical, err := OriginOf(origin)
	if err != nil {
		canonical = "https://api.example.org"
	}
	if origin != canonical {
		return fmt.Errorf("%.80q is not an origin; write a scheme, a host and any unusual port, such as %s", origin, canonical)
	}
	return nil
}
