package resolve

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"muster/functions/resolve/machine"
	"muster/functions/resolve/zone"
	"muster/wire"
)

// How DNS asks the leader for a service that is not seen here. Anybody may send queries, so they get little of it.
const (
	unseenWithin = time.Second
	unseenAtOnce = 256
)

// spellings finds services for DNS, which ignores letter case.
type spellings struct {
	noting   sync.Mutex // two mirrors hear
	capitals sync.Map   // a name in lower case → []string, the services that spell it with capitals
	unseen   atomic.Int32
}

func (s *spellings) of(folded string) []string {
	stored, _ := s.capitals.Load(folded)
	names, _ := stored.([]string)
	return names
}

// spell notes that a service may have come or gone.
func (f *function) spell(service string) {
	folded := strings.ToLower(service)
	if folded == service {
		return
	}
	f.spelled.noting.Lock()
	defer f.spelled.noting.Unlock()
	names := slices.DeleteFunc(slices.Clone(f.spelled.of(folded)), func(name string) bool { return name == service })
	if f.seeRecord(service).there() || f.see(service).there() {
		names = append(names, service)
	}
	if slices.Sort(names); len(names) == 0 {
		f.spelled.capitals.Delete(folded)
		return
	}
	f.spelled.capitals.Store(folded, names)
}

// inAnyCase is the [zone.Source].
func (f *function) inAnyCase(folded string, now time.Time) (all []zone.Found) {
	blind := f.doubt("", now) // before looking: it may end meanwhile
	for _, service := range append([]string{folded}, f.spelled.of(folded)...) {
		if s, d := f.sight(service, now); s.there() {
			a, err := machine.Judge(s.seen(), d, now)
			all = append(all, zone.Found{Service: service, Answer: a, Err: err})
		}
	}
	if len(all) > 0 {
		return all
	}
	if blind.Why != nil {
		return []zone.Found{{Service: folded, Err: wire.Errorf(wire.Unavailable, "cannot tell whether there is such a service: %v", blind.Why)}}
	}
	found := f.askLeader(folded, now)
	if found.Err != nil && wire.AsError(found.Err).Code == wire.ServiceNotFound {
		return nil
	}
	return []zone.Found{found}
}

func (f *function) askLeader(service string, now time.Time) zone.Found {
	defer f.spelled.unseen.Add(-1)
	if f.spelled.unseen.Add(1) > unseenAtOnce {
		return zone.Found{Service: service, Err: wire.Errorf(wire.Busy, "too many queries for unknown services at once")}
	}
	ctx, cancel := context.WithTimeout(context.Background(), unseenWithin)
	defer cancel()
	said := make(chan zone.Found, 1)
	f.lookUnseen(ctx, view{service: service}, machine.Doubt{}, now, -1, func(reply any, err error) {
		found := zone.Found{Service: service, Err: err}
		if err == nil {
			found.Answer = reply.(*judgement).Answer
		}
		said <- found
	})
	select {
	case found := <-said:
		return found
	case <-ctx.Done():
		return zone.Found{Service: service, Err: wire.Errorf(wire.Unavailable, "cannot tell whether there is such a service: NATS does not answer")}
	}
}
