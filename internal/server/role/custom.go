package role

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"muster/internal/custom"
	"muster/internal/server/builtin"
	"muster/runtime"
	"muster/wire"
)

// This file places custom functions in a NATS account of their own. It has no JetStream: their
// streams are in AccountInside, and each function's permissions select its own from the imports. A
// reply that a function misdirects stays in its account, like those of AccountOutside.
//
// Callers in AccountOutside reach a function through a service import. AccountInside may import
// nothing (see [spec.AccountBoundary]), so AccountCustom imports its admins' requests as a stream instead.

// AccountCustom is the account of all custom functions.
const AccountCustom = "MUSTER_CUSTOM"

// IsCustom reports whether the role is that of a custom function.
func (r Role) IsCustom() bool {
	return r.Kind == Function && r.Names[0] != AllFunctions && !slices.Contains(builtin.Names(), r.Names[0])
}

// CheckGrants returns an error if g is malformed, or names an op that a built-in function lacks. The
// ops of a custom function are unknown until it runs.
func CheckGrants(g custom.Grants) error {
	if err := g.Check(); err != nil {
		return err
	}
	for _, f := range builtin.Values() {
		var ops []string
		for _, op := range f.Ops {
			if op.Triggerable() {
				ops = append(ops, op.Name)
			}
		}
		for _, target := range g.Sends {
			if op, isOwn := strings.CutPrefix(target, f.Name+"."); isOwn && !slices.Contains(ops, op) {
				return fmt.Errorf("cannot send to %s: the ops of %s that accept sends are %s", target, f.Name, strings.Join(ops, ", "))
			}
		}
	}
	return nil
}

// Import is a subject that one account imports from another.
type Import struct {
	From, Subject string
	Local         string // the subject in the importing account; "" if it is the same
	Stream        bool   // a stream import instead of a service import
	Share         bool   // see [SharesSender]
}

// TriggerPulls is the multi-reply export through which custom functions get their triggers.
var TriggerPulls = Alias{wire.APIConsumerNext(wire.StreamTriggers, "*"), "_TRIGGERS.*"}

// The service exports of AccountCustom. Discovery has several replies.
const (
	CustomRequests  = "muster.*.>"
	CustomDiscovery = "$SRV.>"
)

// CustomImports returns the imports of AccountCustom. Apart from the harmless APIInfo, each has a
// wildcard, so that no reply can re-enter AccountInside as a request.
func CustomImports() []Import {
	all := []Import{
		{From: AccountInside, Subject: CustomRequests, Stream: true},
		{From: AccountInside, Subject: CustomDiscovery, Stream: true},
		{From: AccountInside, Subject: TriggerPulls.Name, Local: TriggerPulls.Subject},
	}
	for _, s := range append(privateOps(),
		custom.AdminReplies, wire.AllTriggers(), wire.DeadSubjects(),
		wire.BucketSubjects("*"), wire.APIInfo, wire.APIStreamInfo("*"), wire.APIMessageGet("*"), wire.APIPurge("*"), wire.APILeaderStepDown("*"),
		wire.APIConsumerInfo(wire.StreamTriggers, "*"), wire.AckSubjects(wire.StreamTriggers, "*"),
	) {
		all = append(all, Import{From: AccountInside, Subject: s})
	}
	return all
}

// privateOps returns the subjects of the registry's ops that only custom functions may request.
func privateOps() []string {
	return append(custom.PrivateSubjects("*"),
		custom.ReportSubject("*"), custom.EventsSubject("*", "*"), custom.SendSubject("*", "*", "*"), wire.Subject(wire.Registry, custom.OpSubscribe, "*", "*"),
	)
}

// registryExceptions returns what the registry's wildcards for custom functions match, and must not
// reach: the settings and contents of the built-in streams, secrets, and the subjects of events. granted
// holds the user's permissions, in which another function may name one of those streams.
func registryExceptions(granted []string) []string {
	all := []string{wire.EventSubject("*", "*"), wire.Subject(wire.Secret, "*", "*")}
	for _, stream := range runtime.Topology(builtin.OnNodes(), 1) {
		all = append(all, wire.APIStreamUpdate(stream.Name))

		purge := wire.APIPurge(stream.Name)
		if stream.Name != wire.StreamTriggers && !slices.Contains(granted, purge) {
			all = append(all, purge)
		}
	}
	return all
}

// CallerImports returns what AccountOutside imports from AccountCustom, given the names of the custom
// functions. Requests need an import for each function, because a wildcard would also match those to
// the built-in functions.
func CallerImports(names []string) []Import {
	var all []Import
	for _, a := range MultiReplyExports {
		if wire.IsDiscovery(a.Subject) {
			all = append(all, Import{From: AccountCustom, Subject: a.Subject, Local: a.LocalSubject()})
		}
	}
	for _, name := range names {
		all = append(all, Import{From: AccountCustom, Subject: wire.FunctionSubjects(name), Share: true})
	}
	return all
}

// customCalls returns the subjects with which a role calls custom functions, and the exceptions to
// them. Only a caller's name a function, so that other connections can call functions that are added
// later. Their wildcards reach nothing else, because AccountOutside imports nothing else.
func (r Role) customCalls() (allow, deny []string) {
	switch r.Kind {
	case Caller:
		f := r.Names[0]
		allow = []string{wire.Subject(f, "*", "*"), wire.Subject(f, "view", "*", "*"), wire.Subject(f, "schema"), wire.TriggerSubject(f, "*", "*")}
		return allow, []string{wire.Subject(f, "view", "*")}
	case Trigger:
		// A trigger for a function without triggers would be stored as a dead letter, with its body.
		return []string{wire.TriggerSubject("*", "*", "*")}, []string{wire.TriggersOf(wire.Secret)}
	case Operator:
		allow = []string{wire.Subject("*", "*", "*")}
	case Reader:
		allow = []string{wire.Subject("*", "view", "*")}
	default:
		return nil, nil
	}
	allow = append(allow, wire.Subject("*", "view", "*", "*"), wire.Subject("*", "list"), wire.Subject("*", "schema"), "$SRV.*.*", "$SRV.*.*.*")
	return allow, append(custom.PrivateSubjects("*"),
		wire.EventSubjects(), wire.AllTriggers(), wire.DeadSubjects(), custom.ReportSubject("*"),
		// Sleds and hives are in the same account, and "view" is a valid name for them.
		wire.FunctionSubjects(wire.Sled), wire.FunctionSubjects(wire.Hive),
		"$SRV.*."+wire.Service(wire.Sled), "$SRV.*."+wire.Service(wire.Sled)+".*", // see discoverAll
	)
}

func writeImports(w io.Writer, imports []Import) {
	for _, i := range imports {
		kind, options := "service", ""
		if i.Stream {
			kind = "stream"
		}
		if i.Local != "" && i.Local != i.Subject {
			options += fmt.Sprintf(", to: %q", i.Local)
		}
		if i.Share {
			options += ", share: true"
		}
		fmt.Fprintf(w, "      { %s: { account: %s, subject: %q }%s }\n", kind, i.From, i.Subject, options)
	}
}
