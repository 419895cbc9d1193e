//go:build !race

package acceptance

// buildFlags are extra `go build` flags for the muster binary. Without the race detector there are
// none.
var buildFlags []string
