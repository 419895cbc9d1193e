package call

import "muster/cmd/muster/internal/apply"

// Apply is the command `muster apply`.
//
// Deprecated: run the command `muster apply`. Its implementation is internal.
type Apply = apply.Apply
