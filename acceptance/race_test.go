//go:build race

package acceptance

// buildFlags make the program watch itself for data races, as this test does.
var buildFlags = []string{"-race"}
