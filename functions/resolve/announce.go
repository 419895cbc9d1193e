package resolve

import (
	"context"
	"errors"
	"time"

	"muster/functions/resolve/machine"
	"muster/runtime"
	"muster/runtime/spec"
	"muster/wire"
)

// errNotRenewal aborts the fast path of announce when a full registration is needed.
var errNotRenewal = errors.New("not a plain renewal")

// announce creates, renews or ends the lease that makes an agent on a hive a backend of a service.
// The backend is named <hive>-<agent>.
//
// NATS permissions on the request subject authenticate the hive, so the lease token is derived from
// the names in the subject instead of being a secret. A restarted hive therefore has the same
// token. The token joins the hive and agent names with a dot, which names cannot contain, so hive
// "a-b" with agent "c" and hive "a" with agent "b-c" get different tokens although their backend
// names collide.
func (f *function) announce(ctx context.Context, r *runtime.Request[wire.Announce]) (any, error) {
	hive, service, agent := r.IDs[0], r.IDs[1], r.IDs[2]
	name, token := hive+"-"+agent, hive+"."+agent
	if !wire.ValidName(name) {
		return nil, wire.Invalid("agent", "backend name %s is too long: the hive and agent names may have at most 63 characters together", name)
	}
	reply := wire.Announced{Service: service, Backend: name}
	if r.Body.End {
		_, err := f.updateLease(ctx, service, name, r.Origin, func(l *machine.Lease, _ bool) (bool, error) { return l.End(token), nil })
		return reply, err
	}
	ttl, err := machine.TTLOf(r.Body.TTL)
	if err != nil {
		return nil, err
	}
	// The fast path below requires that the service's backends come from leases, not from another
	// source such as DNS.
	usesLeases := f.recordView(service).kind() == wire.SourceLeases
	// Fast path: renewing an unchanged lease does not read the service record from NATS.
	lease, err := f.updateLease(ctx, service, name, r.Origin, func(l *machine.Lease, expired bool) (bool, error) {
		if !usesLeases || expired || l.Held || l.Address != r.Body.Address || l.TTL != ttl.String() || !l.Renew(token, time.Now()) {
			return false, errNotRenewal
		}
		return true, nil
	})
	if errors.Is(err, errNotRenewal) {
		var held bool
		if held, err = f.checkDeclared(ctx, spec.SenderOf(r.Header), hive, agent, service); err != nil {
			return nil, err
		}
		// Register in full. ClaimIfFree fails if a lease with another token holds the name.
		lease, err = f.grant(ctx, service, name, r.Origin, wire.Register{Address: r.Body.Address, TTL: r.Body.TTL, Lease: token, Claim: wire.ClaimIfFree}, held)
	}
	reply.ExpiresAt = lease.ExpiresAt
	return reply, err
}
