// Package builtin is the table of Muster's built-in functions. Each is defined by a
// [runtime.Function] value that lists its ops and the buckets that it uses. Start with [Serving],
// which builds functions that can handle requests. [Values] returns only their definitions.
//
// Everything that enumerates functions is derived from this table: serving, NATS permissions,
// buckets and streams, API documents, and the command line. To add a function to the product, add
// an entry to the table.
package builtin

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"muster/functions/app"
	"muster/functions/declare"
	"muster/functions/file"
	"muster/functions/join"
	"muster/functions/registry"
	"muster/functions/resolve"
	"muster/functions/resolve/zone"
	"muster/functions/rollout"
	"muster/functions/secret"
	"muster/internal/deployment"
	"muster/internal/seal"
	"muster/internal/server/level"
	"muster/runtime"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// Process holds the resources of a serving process, from which each function's dependencies are
// built.
type Process struct {
	Bus *runtime.Bus // the NATS connection
	Log *slog.Logger // Serving adds the function's name as an attribute
	DNS *zone.Server // nil if the process does not serve DNS

	// Enrolled means that the NATS users are those of `muster server`, so requests carry the names
	// of their senders' roles.
	Enrolled bool

	Key   *seal.Key // seals the values of secrets; may be nil
	Nodes int       // the number of nodes of `muster server`; 0 for other commands

	Hosts deployment.Nodes // nil if the process hosts no custom functions
}

func (p Process) deployments() store.Log {
	if p.Hosts == nil {
		return nil
	}
	return p.Bus.Bucket(spec.Deployments)
}

// withHosting adds the bucket that only a process which hosts functions has. It belongs to the registry.
func withHosting(fns []runtime.Function) []runtime.Function {
	if i := slices.IndexFunc(fns, func(fn runtime.Function) bool { return fn.Name == wire.Registry }); i >= 0 {
		fns[i].Buckets = append(fns[i].Buckets, runtime.Use{Bucket: spec.Deployments, Writes: true, Index: true})
	}
	return fns
}

// withPings lets the registry ping every built-in function, which it does before it raises the cluster's level.
func withPings(fn runtime.Function) runtime.Function {
	if fn.Name != wire.Registry {
		return fn
	}

	for _, name := range Names() {
		fn.Asks = append(fn.Asks, spec.Ask{Function: fn.Name, Subject: wire.Ping(name), Added: true})
	}
	return fn
}

// OnNodes is like [Values] for the nodes of `muster server`, which host functions.
func OnNodes() []runtime.Function { return withHosting(Values()) }

// table has one entry per function, in the order in which functions are listed everywhere:
//
//   - declare stores the desired state of hives in the bucket Wanted, and compares it with the
//     state that the hives write to the bucket Reported
//   - join assembles sleds into racks
//   - resolve provides service discovery
//   - rollout applies a change to many hives in steps
//   - app keeps an agent running on all hives with certain labels
//   - file and secret store what agents' configs refer to
//   - registry supports the custom functions that users write
//
// A dependency named Ask sends a NATS request and decodes the reply. Bucket definitions in package
// runtime, such as runtime.Wanted, are aliases of those in package spec.
var table = []entry{
	newEntry(declare.New, func(p Process) declare.Deps {
		return declare.Deps{
			Wanted: p.Bus.Bucket(runtime.Wanted), Reported: p.Bus.Bucket(runtime.Reported), Now: p.Bus.Bucket(runtime.Reported).Now,
			Labels: p.Bus.Bucket(spec.Labels), Rollouts: p.Bus.Bucket(spec.Rollouts),
			Apps: p.Bus.Bucket(spec.Apps), Secrets: p.Bus.Bucket(spec.Secrets), AskHive: p.Bus.AskAt,
		}
	}),
	newEntry(join.New, func(p Process) join.Deps {
		return join.Deps{
			Racks: p.Bus.Bucket(runtime.Racks), Networks: p.Bus.Bucket(runtime.Networks), Sleds: p.Bus.Bucket(runtime.Sleds),
			Ask: func(ctx context.Context, to wire.Baseboard, op string, body, reply any) error {
				return p.Bus.Ask(ctx, wire.SledSubject(to, op), body, reply)
			},
			Label: func(ctx context.Context, hive string, body wire.Label, reply *wire.Labelled) error {
				return p.Bus.Ask(ctx, wire.Subject(wire.Declare, "label", hive), body, reply)
			},
			Report: func(ctx context.Context, hive string) (wire.Revision, error) {
				report, err := p.Bus.Last(ctx, wire.BucketReported, hive)
				if errors.Is(err, runtime.ErrNotPermitted) {
					err = errors.ErrUnsupported
				}
				return report, err
			},
			NewID: uuid.NewString, Now: time.Now, Log: p.Log,
		}
	}),
	newEntry(resolve.New, func(p Process) resolve.Deps {
		deps := resolve.Deps{Bus: p.Bus, NewID: uuid.NewString, Log: p.Log, DNS: p.DNS}
		if p.Enrolled {
			deps.Wanted, deps.Reported = p.Bus.Bucket(spec.Wanted), p.Bus.Bucket(spec.Reported)
		}
		return deps
	}),
	newEntry(rollout.New, func(p Process) rollout.Deps {
		reported := p.Bus.Bucket(spec.Reported)
		return rollout.Deps{
			Rollouts: p.Bus.Bucket(spec.Rollouts), Wanted: p.Bus.Bucket(spec.Wanted), Reported: reported, Secrets: p.Bus.Bucket(spec.Secrets),
			Ask: p.Bus.Ask, Now: reported.Now, NewID: uuid.NewString, Log: p.Log,
		}
	}),
	newEntry(app.New, func(p Process) app.Deps { return app.Deps{Bus: p.Bus, Log: p.Log} }),
	newEntry(file.New, func(p Process) file.Deps { return file.Deps{Bus: p.Bus, Log: p.Log, Deployments: p.deployments()} }),
	newEntry(secret.New, func(p Process) secret.Deps {
		return secret.Deps{Bus: p.Bus, Log: p.Log, Key: p.Key, Replicas: p.Nodes, Deployments: p.deployments()}
	}),
	newEntry(registry.New, func(p Process) registry.Deps { return registry.Deps{Bus: p.Bus, Nodes: p.Hosts} }),
}

// entry is one function in the table.
type entry struct {
	name     string
	describe func() runtime.Function        // returns the definition without dependencies, so it cannot serve
	build    func(Process) runtime.Function // returns the function with its dependencies
}

// newEntry returns the entry for a function. construct is the function's constructor, and must
// accept the zero Deps. deps builds the real dependencies from a process's resources.
func newEntry[Deps any](construct func(Deps) runtime.Function, deps func(Process) Deps) entry {
	var zero Deps
	return entry{
		name:     construct(zero).Name,
		describe: func() runtime.Function { return construct(zero) },
		build:    func(p Process) runtime.Function { return construct(deps(p)) },
	}
}

// Serving builds the named functions for p, or all functions if names is empty. Duplicate and
// unknown names are ignored.
func Serving(p Process, names []string) []runtime.Function {
	keeping := level.Config{Bus: p.Bus, Log: p.Log, Started: time.Now(), Functions: Names(), Nodes: p.Hosts}
	keeping.Raises = len(names) == 0 || slices.Contains(names, wire.Registry)

	var fns []runtime.Function
	for _, f := range table {
		if len(names) == 0 || slices.Contains(names, f.name) {
			own := p
			own.Log = p.Log.With("function", f.name)
			fns = append(fns, withPings(f.build(own)))
		}
	}

	if len(fns) > 0 {
		level.Keep(&fns[0], keeping)
	}
	if p.Hosts != nil {
		return withHosting(fns)
	}
	return fns
}

// Values returns the definitions of all functions. They have no dependencies and cannot serve
// requests.
func Values() []runtime.Function {
	var fns []runtime.Function
	for _, f := range table {
		fns = append(fns, withPings(f.describe()))
	}
	return fns
}

// Names returns the names of all functions.
func Names() []string {
	var names []string
	for _, f := range table {
		names = append(names, f.name)
	}
	return names
}

// Vars returns the function names as variables for the struct tags of the kong command-line parser:
// ${functions} for enum tags, and ${named_functions} for help text.
func Vars() map[string]string {
	return map[string]string{"functions": strings.Join(Names(), ","), "named_functions": strings.Join(Names(), ", ")}
}
