package resolve

import (
	"context"
	"slices"
	"strings"
	"time"

	"muster/functions/resolve/machine"
	"muster/runtime"
	"muster/wire"
)

// maxLineSize is an upper bound on the encoded size of one [wire.ServiceLine], in bytes. It limits
// a page to what fits into one NATS message.
const maxLineSize = 256

// list handles resolve.services. It returns one page of services, sorted by name, each with its
// source, its status and its number of backends. It reads only f.services and f.backends, this
// replica's in-memory copies of two buckets, in which keys are grouped by service name. Names that
// start with "_" are internal keys, and are left out.
func (f *function) list(_ context.Context, r *runtime.Request[wire.Page]) (any, error) {
	limit, err := runtime.CheckPage(r.Body, 1) // 1: the cursor is a single name
	if err != nil {
		return nil, err
	}
	now := time.Now()
	if !f.services.Synced() || !f.backends.Synced() {
		cause := f.staleness("", now).Why // "" checks both copies
		return nil, wire.Errorf(wire.Unavailable, "services have not been loaded from NATS yet").With("reason", unavailableReason(cause)).Because(cause)
	}
	names := append(f.services.Groups(), f.backends.Groups()...)
	slices.Sort(names)
	names = slices.DeleteFunc(slices.Compact(names), func(name string) bool {
		return !f.currentView(name).exists() || strings.HasPrefix(name, "_")
	})
	// Each line of a stale list is marked as stale, but an empty list has no line to mark.
	if cause := f.staleness("", now).Why; cause != nil && len(names) == 0 {
		return nil, wire.Errorf(wire.Unavailable, "the list of services is out of date").With("reason", unavailableReason(cause)).Because(cause)
	}
	// MaxValue is slightly less than the maximum size of a NATS message.
	names, next := runtime.CutPage(names, r.Body.After, min(limit, f.records.MaxValue()/maxLineSize))
	lines := make([]wire.ServiceLine, len(names))
	for i, name := range names {
		s := f.currentView(name)
		line := wire.ServiceLine{Service: name, Source: s.kind(), Status: wire.StatusUnresolved}
		a, err := machine.Evaluate(s.snapshot(), f.staleness(s.kind(), now), now) // the answer that a lookup would get
		switch {
		case err == nil:
			line.Status, line.Backends = a.Status, len(a.Backends)
		case wire.AsError(err).Code == wire.CorruptRecord:
			line.Error = wire.CorruptRecord
		}
		lines[i] = line
	}
	return wire.Services{Services: lines, Next: next}, nil
}
