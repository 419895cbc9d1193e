package registry

import "muster/runtime"

func (r *registry) sourceOps() []runtime.Op { return nil }
