// Package functions is the table of all functions that Muster has. Start with [Serving], which makes those that a process is to
// serve; [Values] are the same for whoever only asks what they say of themselves.
//
// What lists functions follows from here: serving them, their permissions, their buckets and streams, the documents, and what
// the command line takes. So a function is added to the product by its row in the table.
package functions

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"muster/functions/declare"
	"muster/functions/join"
	"muster/functions/resolve"
	"muster/functions/resolve/zone"
	"muster/functions/rollout"
	"muster/runtime"
	"muster/runtime/spec"
	"muster/wire"
)

// Process is what a process has for the functions that it serves.
type Process struct {
	Bus *runtime.Bus
	Log *slog.Logger // names the function
	DNS *zone.Server // nil: it answers no DNS
}

// table has a row for each function, in the order in which all lists have them: how its value is made, and what that takes of the process.
var table = []row{
	function(declare.New, func(p Process) declare.Deps {
		return declare.Deps{
			Wanted: p.Bus.Bucket(runtime.Wanted), Reported: p.Bus.Bucket(runtime.Reported), Now: p.Bus.Bucket(runtime.Reported).Now,
			Labels: p.Bus.Bucket(spec.Labels), Rollouts: p.Bus.Bucket(spec.Rollouts),
		}
	}),
	function(join.New, func(p Process) join.Deps {
		return join.Deps{
			Racks: p.Bus.Bucket(runtime.Racks), Networks: p.Bus.Bucket(runtime.Networks), Sleds: p.Bus.Bucket(runtime.Sleds),
			Ask: func(ctx context.Context, to wire.Baseboard, op string, body, reply any) error {
				return p.Bus.Ask(ctx, wire.SledSubject(to, op), body, reply)
			},
			Label: func(ctx context.Context, hive string, body wire.Label, reply *wire.Labelled) error {
				return p.Bus.Ask(ctx, wire.Subject(wire.Declare, "label", hive), body, reply)
			},
			NewID: uuid.NewString, Now: time.Now, Log: p.Log,
		}
	}),
	function(resolve.New, func(p Process) resolve.Deps {
		return resolve.Deps{Bus: p.Bus, NewID: uuid.NewString, Log: p.Log, DNS: p.DNS}
	}),
	function(rollout.New, func(p Process) rollout.Deps {
		reported := p.Bus.Bucket(spec.Reported)
		return rollout.Deps{
			Rollouts: p.Bus.Bucket(spec.Rollouts), Wanted: p.Bus.Bucket(spec.Wanted), Reported: reported,
			Ask: p.Bus.Ask, Now: reported.Now, NewID: uuid.NewString, Log: p.Log,
		}
	}),
}

// row is a function.
type row struct {
	name  string
	value func() runtime.Function // tells what the function is, and cannot serve
	serve func(Process) runtime.Function
}

// function makes a row of how a value is made from its dependencies, and how a process provides them. Its name the value tells.
func function[Deps any](value func(Deps) runtime.Function, deps func(Process) Deps) row {
	var none Deps
	return row{
		name:  value(none).Name,
		value: func() runtime.Function { return value(none) },
		serve: func(p Process) runtime.Function { return value(deps(p)) },
	}
}

// Serving makes the functions named, each once; all when none is.
func Serving(p Process, names []string) []runtime.Function {
	var fns []runtime.Function
	for _, f := range table {
		if len(names) == 0 || slices.Contains(names, f.name) {
			fns = append(fns, f.serve(Process{p.Bus, p.Log.With("function", f.name), p.DNS}))
		}
	}
	return fns
}

// Values are all functions, for what they tell of themselves; they cannot serve.
func Values() []runtime.Function {
	var fns []runtime.Function
	for _, f := range table {
		fns = append(fns, f.value())
	}
	return fns
}

// Names are those of all functions.
func Names() []string {
	var names []string
	for _, f := range table {
		names = append(names, f.name)
	}
	return names
}

// Vars are the names as the command line's grammar takes them: ${functions} where it lists what is allowed, ${named_functions}
// in a text.
func Vars() map[string]string {
	return map[string]string{"functions": strings.Join(Names(), ","), "named_functions": strings.Join(Names(), ", ")}
}
