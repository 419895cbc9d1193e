package hive

import (
	"net"
	"net/netip"
	"strings"
)

// localAddress returns the local IP address of the connection to NATS, or "" while there is none.
func (c Config) localAddress() string {
	local, err := netip.ParseAddrPort(c.Bus.Conn().LocalAddr())
	if err != nil {
		return ""
	}
	return local.Addr().Unmap().String()
}

// learnAddress makes the first local address of this process the hive's address, unless one was
// configured. Reconnects don't change it, because agents may be listening on it.
func (h *Hive) learnAddress(local string) {
	if h.Address != "" || h.addressLearned || local == "" {
		return
	}
	h.addressLearned = true
	h.Log.Info("using the local address towards NATS as the hive's address; --address overrides it", "address", local)
	h.setAddress(local)
}

func (h *Hive) setAddress(host string) {
	h.address = host
	if h.folder != nil {
		h.folder.Address = host
	}
	if h.runner != nil {
		h.runner.SetAddress(host)
	}
	for name := range h.leases {
		h.plan.touched = append(h.plan.touched, h.plan.agents[name])
	}
}

// expandAddress completes a service address without a host, such as ":8080".
func expandAddress(address, host string) string {
	if port, ok := strings.CutPrefix(address, ":"); ok {
		return net.JoinHostPort(host, port)
	}
	return address
}
