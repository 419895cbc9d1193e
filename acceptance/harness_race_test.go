//go:build race

package acceptance

// buildFlags are extra `go build` flags for the muster binary. The tests run with the race
// detector, so the binary does too.
var buildFlags = []string{"-race"}
