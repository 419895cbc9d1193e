package hive

import (
	"net"
	"net/netip"
	"strings"
)

// This file determines the hive's address: the host name or IP address at which clients reach the
// agents (programs) that the hive runs. Agents receive it as MUSTER_ADDRESS, and it completes the
// addresses that they register in service discovery.

// localAddress returns the local IP address of the connection to NATS, or "" while there is none.
func (c Config) localAddress() string {
	local, err := netip.ParseAddrPort(c.Bus.Conn().LocalAddr())
	if err != nil {
		return ""
	}
	return local.Addr().Unmap().String()
}

// learnAddress uses the local address of the first NATS connection as the hive's address, unless
// one was configured. Reconnects do not change it, because agents may be listening on it.
func (h *Hive) learnAddress(local string) {
	if h.Address != "" || h.addressLearned || local == "" {
		return
	}
	h.addressLearned = true
	h.Log.Info("using the local address of the NATS connection as the hive's address; --address overrides it", "address", local)
	h.setAddress(local)
}

// setAddress sets the hive's address, and queues an update of all service registrations.
func (h *Hive) setAddress(host string) {
	h.address = host
	if h.store != nil {
		h.store.Address = host
	}
	if h.runner != nil {
		h.runner.SetAddress(host)
	}
	for name := range h.leases {
		h.plan.leaseUpdates = append(h.plan.leaseUpdates, h.plan.agents[name])
	}
}

// expandAddress completes a service address without a host, such as ":8080".
func expandAddress(address, host string) string {
	if port, ok := strings.CutPrefix(address, ":"); ok {
		return net.JoinHostPort(host, port)
	}
	return address
}
