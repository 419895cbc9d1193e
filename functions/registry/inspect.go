package registry

import "muster/runtime"

func (r *registry) inspectOps() []runtime.Op { return nil }
