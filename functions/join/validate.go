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

// validateJoin validates the body of a start or initialize request, and returns an error that lists
// the problems. It returns nil despite problems if alreadyAccepted is true, because an older
// release with weaker validation may have accepted the same network config.
func (f *function) validateJoin(ctx context.Context, r *spec.Request[wire.JoinRequest]) error {
	problems := rackconfig.Check(&r.Body)
	if len(problems) == 0 {
		return nil
	}
	if accepted, err := f.alreadyAccepted(ctx, r); err != nil || accepted {
		return err
	}
	return invalidRequest(problems)
}

// invalidRequest returns an InvalidRequest error whose message names the first problem and whose
// details list them all. problems must not be empty.
func invalidRequest(problems []wire.Problem) *wire.Error {
	more := ""
	if n := len(problems); n > 1 {
		more = fmt.Sprintf("; and %d more", n-1)
	}
	return wire.Invalid(problems[0].Field, "%s: %s%s", problems[0].Field, problems[0].Problem, more).With("problems", problems)
}

// alreadyAccepted reports whether the request has a valid list of peers and either is a retry of an
// accepted request or has the rack's current network config. If the rack or its config cannot be
// read, the result is false, with the error only if a retry may help.
func (f *function) alreadyAccepted(ctx context.Context, r *spec.Request[wire.JoinRequest]) (bool, error) {
	if !rackconfig.ValidPeers(r.Body.TrustQuorumPeers) || r.Body.RackNetworkConfig == nil {
		return false, nil
	}
	if _, isRetry, err := f.racks.Recall(r.Origin); err != nil || isRetry {
		return isRetry, err
	}
	current, err := f.racks.View(ctx, r.IDs[0])
	if err == nil && current.Doc.Exists() {
		var accepted *wire.RackNetworkConfig
		if accepted, err = f.readCurrentConfig(ctx, r.IDs[0], current.Doc); err == nil {
			return rackconfig.Same(accepted, r.Body.RackNetworkConfig), nil
		}
	}
	// ErrMoved means that the rack was reset concurrently, so it has no config to compare with.
	if err != nil && !errors.Is(err, machine.ErrMoved) && wire.AsError(err).Code.Retryable() {
		return false, err
	}
	return false, nil
}
