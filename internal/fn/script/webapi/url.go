package webapi

// This file parses and changes URLs by the WHATWG URL standard, except for its rules on Windows
// drive letters. net/url follows RFC 3986, which accepts and normalizes differently.

import (
	"regexp"
	"strconv"
	"strings"
)

// defaultPorts lists the schemes that the standard calls special.
var defaultPorts = map[string]string{"http": "80", "https": "443", "ws": "80", "wss": "443", "ftp": "21", "file": ""}

var urlPattern = regexp.MustCompile(`(?s)^(?:([a-zA-Z][a-zA-Z0-9+.-]*):)?([^?#]*)(\?[^#]*)?(#.*)?$`)

// An address is a parsed URL, with every part percent-encoded. The query and the fragment keep
// their delimiter, because an empty one differs from none.
type address struct {
	scheme, username, password, host, port, path, query, fragment string
	hasHost                                                       bool
}

func (u *address) special() bool {
	_, ok := defaultPorts[u.scheme]
	return ok
}

// opaque reports whether the path has no segments, as in mailto:a@example.com.
func (u *address) opaque() bool { return !u.hasHost && !strings.HasPrefix(u.path, "/") }

func (u *address) slashes(s string) string {
	if u.special() {
		return strings.ReplaceAll(s, `\`, "/")
	}
	return s
}

// parse resolves input against base, which is the zero address if there is none.
func parse(input string, base address) (address, bool) {
	input = without(strings.TrimFunc(input, func(r rune) bool { return r <= ' ' }), "\t\n\r")
	m := urlPattern.FindStringSubmatch(input)
	u, rest, query, fragment := address{scheme: strings.ToLower(m[1])}, m[2], m[3], m[4]
	relative := u.scheme == "" || u.scheme == base.scheme && u.special()
	if relative {
		if base.scheme == "" || base.opaque() && !strings.HasPrefix(input, "#") {
			return u, false
		}
		u = base
	}
	rest = u.slashes(rest)
	switch {
	case strings.HasPrefix(rest, "//") || !relative && u.special() && u.scheme != "file":
		if u.special() && u.scheme != "file" {
			rest = "//" + strings.TrimLeft(rest, "/")
		}
		authority, path := cutBefore(rest[2:], "/")
		u = address{scheme: u.scheme}
		if at := strings.LastIndex(authority, "@"); at >= 0 {
			username, password, _ := strings.Cut(authority[:at], ":")
			u.username, u.password, authority = escape(username, userinfoSet), escape(password, userinfoSet), authority[at+1:]
			if authority == "" || u.scheme == "file" {
				return u, false
			}
		}
		host, port := splitPort(authority)
		if !u.setHost(host) || port != "" && !u.setPort(port[1:]) {
			return u, false
		}
		u.setPath(path)
	case strings.HasPrefix(rest, "/") || !relative && u.scheme == "file":
		u.hasHost, u.query = u.hasHost || u.scheme == "file", ""
		u.setPath(rest)
	case !relative:
		u.path = escape(rest, "")
	case rest != "":
		u.query = ""
		u.setPath(u.path[:strings.LastIndex(u.path, "/")+1] + rest)
	}
	if query != "" {
		u.set("search", query)
	}
	u.fragment = escape(fragment, fragmentSet)
	return u, true
}

func (u *address) setHost(input string) bool {
	host, ok := parseHost(input, u.special())
	if u.scheme == "file" && (input == "" || host == "localhost") {
		host, ok = "", true
	}
	if !ok || host == "" && u.username+u.password+u.port != "" {
		return false
	}
	u.host, u.hasHost = host, true
	return true
}

func (u *address) setPort(input string) bool {
	n, err := strconv.ParseUint(input, 10, 16)
	if err != nil && input != "" || u.host == "" || u.scheme == "file" {
		return false
	}
	if u.port = strconv.FormatUint(n, 10); input == "" || u.port == defaultPorts[u.scheme] {
		u.port = ""
	}
	return true
}

func (u *address) setPath(input string) {
	if input == "" && u.hasHost && !u.special() {
		u.path = ""
		return
	}
	var kept []string
	segments := strings.Split(strings.TrimPrefix(u.slashes(input), "/"), "/")
	for i, segment := range segments {
		dots := strings.ReplaceAll(strings.ToLower(segment), "%2e", ".")
		if dots == ".." && len(kept) > 0 {
			kept = kept[:len(kept)-1]
		}
		if dots != "." && dots != ".." {
			kept = append(kept, escape(segment, pathSet))
		} else if i == len(segments)-1 {
			kept = append(kept, "")
		}
	}
	u.path = "/" + strings.Join(kept, "/")
}

// set assigns to a property of URL. As in the standard, it ignores a value that is not valid.
func (u *address) set(name, raw string) {
	value := without(raw, "\t\n\r")
	delimited := func(delimiter, set string) string {
		if raw == "" {
			return ""
		}
		return delimiter + escape(strings.TrimPrefix(value, delimiter), set)
	}
	switch {
	case name == "protocol":
		next := address{scheme: strings.ToLower(urlPattern.FindStringSubmatch(value + ":")[1])}
		if next.scheme != "" && next.special() == u.special() && next.scheme != "file" && u.scheme != "file" {
			u.scheme = next.scheme
			u.setPort(u.port)
		}
	case name == "username" && u.host != "" && u.scheme != "file":
		u.username = escape(raw, userinfoSet)
	case name == "password" && u.host != "" && u.scheme != "file":
		u.password = escape(raw, userinfoSet)
	case (name == "host" || name == "hostname") && !u.opaque():
		authority, _ := cutBefore(u.slashes(value), "/?#")
		host, port := splitPort(authority)
		if (port == "" || name == "host" && host != "") && u.setHost(host) && len(port) > 1 {
			u.set("port", port[1:])
		}
	case name == "port":
		if number := strings.TrimSuffix(value, strings.TrimLeft(value, digits)); number != "" || raw == "" {
			u.setPort(number)
		}
	case name == "pathname" && !u.opaque():
		u.setPath(value)
	case name == "search" && u.special():
		u.query = delimited("?", querySet+"'")
	case name == "search":
		u.query = delimited("?", querySet)
	case name == "hash":
		u.fragment = delimited("#", fragmentSet)
	}
	if u.query+u.fragment == "" {
		// Parsing href again would drop the spaces that end an opaque path.
		u.path = strings.TrimRight(u.path, " ")
	}
}

// parts returns the string properties of URL.
func (u *address) parts() map[string]string {
	optional := func(s, delimiter string) string {
		if s == delimiter {
			return ""
		}
		return s
	}
	host, origin, authority := u.host+optional(":"+u.port, ":"), "null", ""
	if defaultPorts[u.scheme] != "" {
		origin = u.scheme + "://" + host
	}
	if u.hasHost {
		authority = "//" + optional(u.username+optional(":"+u.password, ":")+"@", "@") + host
	} else if strings.HasPrefix(u.path, "//") {
		authority = "/." // Without it, the first segment would parse as a host.
	}
	return map[string]string{
		"href": u.scheme + ":" + authority + u.path + u.query + u.fragment, "origin": origin,
		"protocol": u.scheme + ":", "username": u.username, "password": u.password,
		"host": host, "hostname": u.host, "port": u.port,
		"pathname": u.path, "search": optional(u.query, "?"), "hash": optional(u.fragment, "#"),
	}
}

func cutBefore(s, chars string) (before, rest string) {
	if i := strings.IndexAny(s, chars); i >= 0 {
		return s[:i], s[i:]
	}
	return s, ""
}

// splitPort leaves the colon on the port.
func splitPort(authority string) (host, port string) {
	_, port = cutBefore(authority[strings.Index(authority, "]")+1:], ":")
	return strings.TrimSuffix(authority, port), port
}
