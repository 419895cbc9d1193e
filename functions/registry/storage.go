package registry

import (
	"context"

	"muster/internal/custom"
	"muster/runtime"
)

func (r *registry) storageOps() []runtime.Op { return nil }

// afterReport creates the storage that a replica lacks.
func (r *registry) afterReport(ctx context.Context, function string, req *runtime.Request[custom.Report]) error {
	if !req.Body.New && !req.Body.Unready {
		return nil
	}
	return r.bus.Provision(ctx, function, req.Body.New)
}
