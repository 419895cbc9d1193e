package hive

import (
	"net"
	"net/netip"
	"strings"
)

// This file determines the address of the hive: the host name or IP address at which clients reach
// its agents. Agents receive the address as MUSTER_ADDRESS, and it is the default host of the
// addresses that the hive registers for them in service discovery.

// localAddress returns the local IP address of the connection to NATS, or "" while there is none.
func (c Config) localAddress() string {
	local, err := netip.ParseAddrPort(c.Bus.Conn().LocalAddr())
	if err != nil {
		return ""
	}
	return local.Addr().Unmap().String()
}

// learnAddress uses local, the local address of the first NATS connection, as the hive's address,
// unless one was configured (h.Address). Reconnects do not change the address, because agents may
// be listening on it.
func (h *Hive) learnAddress(local string) {
	if h.Address != "" || h.addressLearned || local == "" {
		return
	}
	h.addressLearned = true
	h.Log.Info("using the local address of the NATS connection as the hive's address; --address overrides it", "address", local)
	h.setAddress(local)
}

// setAddress sets the address in effect, and queues an update of all service registrations.
func (h *Hive) setAddress(host string) {
	h.address = host
	if h.store != nil {
		h.store.Address = host
	}
	if h.runner != nil {
		h.runner.SetAddress(host)
	}
	for name := range h.leases {
		h.plan.RefreshLease(name)
	}
	for _, name := range h.plan.Agents() {
		h.restartIfAddressChanged(name)
	}
}

// restartIfAddressChanged schedules a restart of an agent that may be listening on an earlier
// address of the hive. A paused agent is restarted when it is resumed, and one with a change in
// progress is examined again when that has finished.
func (h *Hive) restartIfAddressChanged(name string) {
	if config, ok := h.plan.Restartable(name); ok && h.runner != nil && h.runner.AddressChanged(name, config) {
		h.Log.Info("the agent needs a restart because the hive's address has changed", "agent", name, "address", h.address)
		h.plan.ProcessOutdated(name)
	}
}

// expandAddress completes a service address without a host, such as ":8080".
func expandAddress(address, host string) string {
	if port, ok := strings.CutPrefix(address, ":"); ok {
		return net.JoinHostPort(host, port)
	}
	return address
}
