// Package functions forwards to the table of built-in functions.
//
// Deprecated: the table is in muster/internal/server/builtin. This package remains for programs
// that were written against a release.
package functions

import (
	"muster/internal/server/builtin"
	"muster/runtime"
)

// Process holds the resources from which each function's dependencies are built.
type Process builtin.Process

// Serving builds the named functions for p, or all functions if names is empty.
func Serving(p Process, names []string) []runtime.Function {
	return builtin.Serving(builtin.Process(p), names)
}

// Values returns the definitions of all functions.
func Values() []runtime.Function { return builtin.Values() }

// Names returns the names of all functions.
func Names() []string { return builtin.Names() }

// Vars returns the function names as variables for the command-line parser.
func Vars() map[string]string { return builtin.Vars() }
