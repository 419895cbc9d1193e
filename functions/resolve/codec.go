package resolve

import (
	"muster/functions/resolve/machine"
	"muster/runtime/store"
)

// recordCodec defines how package store creates, decodes, encodes and clones service records.
var recordCodec = store.Codec[*machine.Record]{
	New:    func() *machine.Record { return &machine.Record{} },
	Decode: machine.DecodeRecord,
	Encode: func(r *machine.Record) []byte { return machine.Encode(r) },
	Clone:  func(r *machine.Record) *machine.Record { c := *r; return &c },
}

// leaseCodec does the same for the leases of registered backends. It sets Alone, which disables the
// batching of concurrent updates to one key. With batching, all callers would receive the batch's
// final document, so one backend could receive the token that proves another backend's ownership of
// the lease.
var leaseCodec = store.Codec[*machine.Lease]{
	New:    func() *machine.Lease { return &machine.Lease{} },
	Decode: machine.DecodeLease,
	Encode: func(l *machine.Lease) []byte { return machine.Encode(l) },
	Clone:  func(l *machine.Lease) *machine.Lease { c := *l; return &c },
	TTL:    (*machine.Lease).KeyTTL, // how long the bucket retains the lease's key after a write
	Alone:  true,
}
