// Command ipam is an example of a custom function: an allocator of IP addresses. Each record is a
// pool. An owner leases an address, and loses it unless it renews the lease in time. A rack gets an
// address from the pool "racks" when it completes its join, and keeps it until it is reset.
package main

import (
	"fmt"
	"net/netip"
	"time"

	"muster/fn"
	"muster/wire"
)

// Pool is the record.
type Pool struct {
	Prefix netip.Prefix          `json:"prefix"`
	Leases map[string]netip.Addr `json:"leases"` // by owner
}

// Create is the request of the op create.
type Create struct {
	Prefix netip.Prefix `json:"prefix" jsonschema_description:"Addresses of the pool such as 10.0.0.0/24"`
}

// Allocate is the request of the op allocate.
type Allocate struct {
	Owner   string `json:"owner" jsonschema_description:"Name of the lease's owner"`
	Seconds uint32 `json:"seconds,omitzero" jsonschema_description:"Duration of the lease. Without it the lease does not expire"`
}

// Release is the request of the op release.
type Release struct {
	Owner string `json:"owner" jsonschema_description:"Name of the lease's owner"`
}

// Lease is the reply of the op allocate.
type Lease struct {
	Address netip.Addr `json:"address"`
	Expires time.Time  `json:"expires,omitzero"`
}

// Released is the reply of the op release.
type Released struct {
	Changed bool `json:"changed"`
}

var (
	errNoPool = fn.Code("PoolNotFound", 404, "there is no such pool; create it first")
	errExists = fn.Code("PoolExists", 409, "the pool already exists")
	errFull   = fn.Code("PoolFull", 409, "the pool has no free address")
)

func create(c *fn.Call, p *Pool, in Create) (Create, error) {
	switch prefix := in.Prefix.Masked(); {
	case !prefix.IsValid():
		return in, fn.Invalid("prefix", "must be a network such as 10.0.0.0/24")
	case c.Exists && p.Prefix != prefix:
		return in, fmt.Errorf("%w with the prefix %s", errExists, p.Prefix)
	default:
		p.Prefix = prefix
		return Create{prefix}, nil
	}
}

// allocate gives the owner an address, or renews the lease of the one that it has.
func allocate(c *fn.Call, p *Pool, in Allocate) (lease Lease, err error) {
	if !c.Exists {
		return lease, errNoPool
	}
	if lease.Address = p.Leases[in.Owner]; !lease.Address.IsValid() {
		if lease.Address, err = p.firstFree(); err != nil {
			return lease, err
		}
		p.Leases[in.Owner] = lease.Address // a stored record's map is never nil
	}
	if in.Seconds == 0 {
		c.CancelTimer(in.Owner)
		return lease, nil
	}
	duration := time.Duration(in.Seconds) * time.Second
	c.SetTimer(in.Owner, duration, "release", Release{in.Owner})
	lease.Expires = c.Time.Add(duration)
	return lease, nil
}

// firstFree skips the prefix's first address, which names the network.
func (p *Pool) firstFree() (netip.Addr, error) {
	used := map[netip.Addr]bool{}
	for _, address := range p.Leases {
		used[address] = true
	}
	for address := p.Prefix.Addr().Next(); p.Prefix.Contains(address); address = address.Next() {
		if !used[address] {
			return address, nil
		}
	}
	return netip.Addr{}, errFull
}

func release(c *fn.Call, p *Pool, in Release) (Released, error) {
	_, hasLease := p.Leases[in.Owner]
	if hasLease {
		delete(p.Leases, in.Owner)
		c.CancelTimer(in.Owner)
	}
	return Released{hasLease}, nil
}

// onRack compares both states, because a completed rack keeps producing events.
func onRack(c *fn.Call, before, after wire.RackRecord) {
	switch was, is := before.State == "completed", after.State == "completed"; {
	case is && !was:
		c.Send("ipam.allocate", Allocate{Owner: c.Key}, "racks")
	case was && !is:
		c.Send("ipam.release", Release{Owner: c.Key}, "racks")
	}
}

func function() *fn.Function[Pool] {
	f := fn.New[Pool]("ipam", "pool")
	fn.Change(f, "create", "create a pool", create)
	fn.Change(f, "allocate", "lease an address, or renew a lease", allocate)
	fn.Change(f, "release", "end a lease", release)
	fn.On(f, fn.Racks, onRack)
	return f
}

func main() { function().Main() }
