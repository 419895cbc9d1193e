package resolve

import (
	"context"
	"errors"
	"time"

	"muster/functions/resolve/machine"
	"muster/runtime"
	"muster/wire"
)

var errNoRenewal = errors.New("no renewal")

// announce begins, renews or ends the lease of a hive's agent. The subject proves who asks, so the token is made of it: the hive's next
// process has the same, and hive a-b with agent c has another than hive a with agent b-c.
func (f *function) announce(ctx context.Context, r *runtime.Request[wire.Announce]) (any, error) {
	hive, service, agent := r.IDs[0], r.IDs[1], r.IDs[2]
	name, token := hive+"-"+agent, hive+"."+agent
	if !wire.ValidName(name) {
		return nil, wire.Invalid("agent", "the backend's name %s is too long: hive and agent may have 63 characters together", name)
	}
	reply := wire.Announced{Service: service, Backend: name}
	if r.Body.End {
		_, err := f.lease(ctx, service, name, r.Origin, func(l *machine.Lease, _ bool) (bool, error) { return l.End(token), nil })
		return reply, err
	}
	ttl, err := machine.TTLOf(r.Body.TTL)
	if err != nil {
		return nil, err
	}
	leased := f.seeRecord(service).kind() == wire.SourceLeases
	got, err := f.lease(ctx, service, name, r.Origin, func(l *machine.Lease, over bool) (bool, error) { // a renewal needs no look at the record
		if !leased || over || l.Address != r.Body.Address || l.TTL != ttl.String() || !l.Renew(token, time.Now()) {
			return false, errNoRenewal
		}
		return true, nil
	})
	if errors.Is(err, errNoRenewal) {
		got, err = f.grant(ctx, service, name, r.Origin, wire.Register{Address: r.Body.Address, TTL: r.Body.TTL, Lease: token, Claim: wire.ClaimIfFree})
	}
	reply.ExpiresAt = got.ExpiresAt
	return reply, err
}
