//go:build !race

package acceptance

// buildFlags are none: an ordinary build.
var buildFlags []string
