package resolve

import (
	"muster/functions/resolve/machine"
	"muster/runtime"
)

// view is what this replica's mirrors hold of a service. It is shared with them, so that to look costs nothing and two views are easily told
// apart; what is judged is made of it when there is something to judge.
type view struct {
	service   string
	record    *runtime.Item[*machine.Record]
	copied    *runtime.Item[*machine.Copied]
	leases    []runtime.Item[*machine.Lease]
	confirmed *machine.Confirmed
}

// see gathers what this replica knows of a service.
func (f *function) see(service string) view {
	leases := f.backends.Group(service)
	v := f.seeRecord(service)
	v.leases = leases
	if g := f.copied.Group(service); len(g) == 1 {
		v.copied = &g[0]
	}
	if v.copied == nil || v.copied.Gone { // else it says so itself
		if c, ok := f.confirmed.Load(service); ok {
			v.confirmed = c.(*machine.Confirmed)
		}
	}
	return v
}

// seeRecord is a view of the record alone: thousands of leases are copied when they are seen after a renewal.
func (f *function) seeRecord(service string) view {
	v := view{service: service}
	if g := f.services.Group(service); len(g) == 1 {
		v.record = &g[0]
	}
	return v
}

// kind is the kind of the service's source.
func (v view) kind() string {
	if v.record == nil || v.record.Err != nil {
		return machine.KindOf(nil, len(v.leases) > 0)
	}
	return machine.KindOf(v.record.Value, len(v.leases) > 0)
}

// there tells whether there is such a service, be it one that cannot be read.
func (v view) there() bool { return v.kind() != "" || v.record != nil && v.record.Err != nil }

// same tells whether two are the very same: what a mirror holds is replaced, never changed.
func (v view) same(o view) bool {
	return v.service == o.service && v.record == o.record && v.copied == o.copied && v.confirmed == o.confirmed && len(v.leases) == len(o.leases) &&
		(len(v.leases) == 0 || &v.leases[0] == &o.leases[0])
}

// seen is the view as it is judged.
func (v view) seen() machine.Seen {
	s := machine.Seen{Service: v.service, Leases: itemsOf(v.leases), Confirmed: v.confirmed}
	if v.record != nil {
		r := itemOf(*v.record)
		s.Record = &r
	}
	if v.copied != nil {
		c := itemOf(*v.copied)
		s.Copied = &c
	}
	return s
}

func itemOf[T any](i runtime.Item[T]) machine.Item[T] {
	return machine.Item[T]{Key: i.Key, Value: i.Value, Err: i.Err, Revision: i.Revision, Stored: i.Stored, Gone: i.Gone}
}

func itemsOf[T any](all []runtime.Item[T]) []machine.Item[T] {
	if len(all) == 0 {
		return nil
	}
	items := make([]machine.Item[T], len(all))
	for i := range all {
		items[i] = itemOf(all[i])
	}
	return items
}
