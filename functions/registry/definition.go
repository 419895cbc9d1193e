package registry

import "muster/runtime"

func (r *registry) definitionOps() []runtime.Op { return nil }
