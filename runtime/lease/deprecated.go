package lease

// This file keeps the names that programs written against a release use.

// Deprecated: Use [Renewer].
type Keeper = Renewer

// Deprecated: Use [Renewer.Deregister].
func (k *Renewer) End() error { return k.Deregister() }
