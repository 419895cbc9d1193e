package serve

import (
	"errors"
	"net/netip"
	"strings"

	"muster/cmd/muster/cli"
	"muster/internal/server/node"
)

// listenAddress is the value of --listen of `muster server`. Port is 0 if the flag gives only a host.
type listenAddress struct{ address node.Address }

// UnmarshalText parses HOST or HOST:PORT.
func (a *listenAddress) UnmarshalText(text []byte) error {
	var withPort cli.Address
	if withPort.UnmarshalText(text) == nil {
		if a.address.Host, a.address.Port = withPort.Split(); a.address.Port == 0 {
			return errors.New("needs a fixed port, because clients save it")
		}
		return nil
	}
	if ip, err := netip.ParseAddr(strings.Trim(string(text), "[]")); err == nil {
		a.address.Host = ip.String()
		return nil
	}
	named, err := node.ParseAddress(string(text))
	if err != nil {
		return errors.New("must be a host or host:port, as in 0.0.0.0 or 0.0.0.0:4222")
	}
	a.address.Host = named.Host
	return nil
}

// of returns where the node at self listens.
func (a listenAddress) of(self node.Address) node.Address {
	if a.address.Host != "" && a.address.Port == 0 {
		a.address.Port = self.Port
	}
	return a.address
}
