// Package webapi gives a sobek VM the web globals that handlers and small npm libraries expect.
// Start at [Install]. None of the globals reaches a file, the environment, the network or the clock.
//
// The globals are written in JavaScript, on top of the functions in native.go. There is no
// DOMException: where a standard throws one, they throw an Error with the same name.
package webapi

import (
	_ "embed"
	"fmt"
	"io"

	"github.com/grafana/sobek"
)

var (
	//go:embed data.js
	dataJS string
	//go:embed url.js
	urlJS string
)

// Each source evaluates to a function that takes the native functions and returns its globals.
var scripts = []struct {
	name, source string
	globals      []string
}{
	{"webapi/data.js", dataJS, []string{"TextEncoder", "TextDecoder", "atob", "btoa", "structuredClone", "crypto", "queueMicrotask"}},
	{"webapi/url.js", urlJS, []string{"URL", "URLSearchParams"}},
}

// Install defines the globals in vm. random supplies the bytes of crypto.
//
// A global is compiled when it is first read, so that a process started on demand pays only for
// what its script uses. A script may overwrite, redeclare or delete any of them.
func Install(vm *sobek.Runtime, random io.Reader) error {
	for _, script := range scripts {
		var exports *sobek.Object
		for _, name := range script.globals {
			get := vm.ToValue(func(sobek.FunctionCall) sobek.Value {
				if exports == nil {
					exports = load(vm, script.name, script.source, random)
				}
				return exports.Get(name)
			})
			set := vm.ToValue(func(call sobek.FunctionCall) sobek.Value {
				// Polyfills assign to objects that inherit from the global one, so use the receiver.
				throwIf(call.This.ToObject(vm).DefineDataProperty(name, call.Argument(0), sobek.FLAG_TRUE, sobek.FLAG_TRUE, sobek.FLAG_TRUE))
				return sobek.Undefined()
			})
			if err := vm.GlobalObject().DefineAccessorProperty(name, get, set, sobek.FLAG_TRUE, sobek.FLAG_FALSE); err != nil {
				return fmt.Errorf("define the global %s: %w", name, err)
			}
		}
	}
	return vm.Set("self", vm.GlobalObject())
}

func load(vm *sobek.Runtime, name, source string, random io.Reader) *sobek.Object {
	value, err := vm.RunScript("muster:"+name, source) // the prefix keeps it out of stack traces
	throwIf(err)
	define, _ := sobek.AssertFunction(value)
	exports, err := define(sobek.Undefined(), natives(vm, random))
	throwIf(err)
	return exports.ToObject(vm)
}

// throwIf passes an error that sobek returned, such as an interrupt, on to the running script.
func throwIf(err error) {
	if err != nil {
		panic(err)
	}
}
