package resolve

import (
	"strings"
	"time"

	"muster/functions/resolve/machine"
	"muster/runtime"
	"muster/runtime/store"
	"muster/wire"
)

// view holds references to everything that this replica has in memory about one service. The items
// come from the in-memory copies of the KV buckets. They are shared and immutable, so a view is
// cheap to build and two views can be compared by pointer.
type view struct {
	service string
	record  *runtime.Item[*machine.Record] // the service's definition and last DNS answer; nil if there is none
	// published is the answer that the resolver has published; it may be nil.
	published *runtime.Item[*machine.Published]
	leases    []runtime.Item[*machine.Lease] // the leases of registered backends
	confirmed *machine.Confirmed             // when DNS last returned the answer in record; may be nil
}

// currentView returns this replica's view of a service.
func (f *function) currentView(service string) view {
	leases := f.backends.Group(service)
	v := f.recordView(service)
	v.leases = leases
	if g := f.published.Group(service); len(g) == 1 {
		v.published = &g[0]
	}
	// confirmed is needed only if published, which has the age, is absent, deleted or expired.
	if v.published == nil || v.published.Gone {
		if c, ok := f.confirmations.Load(service); ok {
			v.confirmed = c.(*machine.Confirmed)
		}
	}
	return v
}

// onConfirmation is called by the watch on the bucket of published answers for each key that is not
// an answer, and ignores all keys but confirmations. A confirmation stores when DNS last returned
// the answer in a service's record. onConfirmation caches it in f.confirmations. stored is when r
// was written, on this process's clock.
func (f *function) onConfirmation(r store.Revision, stored time.Time) {
	service, ok := strings.CutPrefix(r.Key, wire.ConfirmedKey(""))
	if !ok {
		return
	}
	c, err := machine.DecodeConfirmed(r.Value, stored)
	if r.Marker || err != nil {
		f.confirmations.Delete(service)
		return
	}
	f.confirmations.Store(service, c)
}

// recordView returns a view that holds only the service record. It is cheaper than currentView,
// which may have to copy thousands of leases after a renewal.
func (f *function) recordView(service string) view {
	v := view{service: service}
	if g := f.services.Group(service); len(g) == 1 {
		v.record = &g[0]
	}
	return v
}

// kind returns the service's source kind (DNS, static or leases), or "" if it has none.
func (v view) kind() string {
	if v.record == nil || v.record.Err != nil {
		return machine.KindOf(nil, len(v.leases) > 0)
	}
	return machine.KindOf(v.record.Value, len(v.leases) > 0)
}

// exists reports whether the service exists. A service with a corrupt record exists.
func (v view) exists() bool { return v.kind() != "" || v.record != nil && v.record.Err != nil }

// identical reports whether two views reference the same data. Comparing pointers is enough,
// because the in-memory items are replaced and never modified.
func (v view) identical(o view) bool {
	return v.service == o.service && v.record == o.record && v.published == o.published && v.confirmed == o.confirmed && len(v.leases) == len(o.leases) &&
		(len(v.leases) == 0 || &v.leases[0] == &o.leases[0])
}

// snapshot converts the view into the input from which package machine computes a lookup's answer.
func (v view) snapshot() machine.Snapshot {
	s := machine.Snapshot{Service: v.service, Leases: toMachineItems(v.leases), Confirmed: v.confirmed}
	if v.record != nil {
		s.Record = new(toMachineItem(*v.record))
	}
	if v.published != nil {
		s.Copied = new(toMachineItem(*v.published))
	}
	return s
}

func toMachineItem[T any](i runtime.Item[T]) machine.Item[T] {
	return machine.Item[T]{Key: i.Key, Value: i.Value, Err: i.Err, Revision: i.Revision, Stored: i.Stored, Gone: i.Gone}
}

func toMachineItems[T any](all []runtime.Item[T]) []machine.Item[T] {
	if len(all) == 0 {
		return nil
	}
	items := make([]machine.Item[T], len(all))
	for i := range all {
		items[i] = toMachineItem(all[i])
	}
	return items
}
