package cli

import (
	"fmt"
	"net"
	"strconv"
)

// Address is the value of a flag that gives a listen address as host:port. Port 0 selects any free
// port. The empty string means that the flag was not given.
type Address string

// UnmarshalText validates the address while flags are parsed, so that an invalid address is a usage
// error before the command starts.
func (a *Address) UnmarshalText(text []byte) error {
	_, port, err := net.SplitHostPort(string(text))
	if err != nil {
		return fmt.Errorf("must be host:port, as in 127.0.0.1:9000: %w", err)
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return fmt.Errorf("must be host:port with a port from 0 to 65535, not %q", port)
	}
	*a = Address(text)
	return nil
}

// Split returns the host and port of the address.
func (a Address) Split() (host string, port int) {
	host, text, _ := net.SplitHostPort(string(a)) // UnmarshalText has validated a
	port, _ = strconv.Atoi(text)
	return host, port
}
