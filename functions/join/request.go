package join

import (
	"context"
	"errors"
	"fmt"

	"muster/functions/join/machine"
	"muster/functions/join/rackconfig"
	"muster/runtime/spec"
	"muster/wire"
)

// check refuses a request that is wrong, with all its problems. A network config that the rack has already is not judged anew: an older
// release may have taken what is refused today.
func (f *function) check(ctx context.Context, r *spec.Request[wire.JoinRequest]) error {
	found := rackconfig.Check(&r.Body)
	if len(found) == 0 {
		return nil
	}
	if again, err := f.taken(ctx, r); err != nil || again {
		return err
	}
	return invalid(found)
}

// invalid is the refusal of a request that has problems.
func invalid(found []wire.Problem) *wire.Error {
	more := ""
	if n := len(found); n > 1 {
		more = fmt.Sprintf("; and %d more", n-1)
	}
	return wire.Invalid(found[0].Field, "%s: %s%s", found[0].Field, found[0].Problem, more).With("problems", found)
}

// taken tells whether a request was taken before, or at least its network config, which still counts then. It fails only where that
// may be known later.
func (f *function) taken(ctx context.Context, r *spec.Request[wire.JoinRequest]) (bool, error) {
	if !rackconfig.ValidPeers(r.Body.TrustQuorumPeers) || r.Body.RackNetworkConfig == nil {
		return false, nil
	}
	if _, again, err := f.racks.Recall(r.Origin); err != nil || again {
		return again, err
	}
	now, err := f.racks.View(ctx, r.IDs[0])
	if err == nil && now.Doc.Exists() {
		var accepted *wire.RackNetworkConfig
		if accepted, err = f.accepted(ctx, r.IDs[0], now.Doc); err == nil {
			return rackconfig.Same(accepted, r.Body.RackNetworkConfig), nil
		}
	}
	if err != nil && !errors.Is(err, machine.ErrMoved) && wire.AsError(err).Code.Retryable() {
		return false, err
	}
	return false, nil
}
