// Package role defines the kinds of NATS user that Muster has, with their least-privilege
// permissions and their accounts. `muster perms` writes them to configuration files, and `muster
// server` applies them to each connection. Start with [Parse] and [Role.Permissions].
package role

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"muster/edge/hive"
	"muster/edge/sled"
	"muster/internal/custom"
	"muster/internal/server/builtin"
	"muster/runtime"
	"muster/runtime/spec"
	"muster/wire"
)

// Role identifies one NATS user and determines its permissions. On the command line it is written
// as the kind followed by the names, separated by colons, as in "hive:h1".
type Role struct {
	Kind  string   // one of Kinds
	Names []string // identify the user within its kind; see roleSyntax

	Grants custom.Grants // of a custom function or a publisher; not part of its identity
}

// Role kinds.
const (
	Function  = wire.Functions // serves one function, or all of them
	Operator  = "operator"     // sends any request
	Trigger   = "trigger"      // publishes triggers
	Reader    = "reader"       // sends read-only requests and subscribes to events
	Dead      = "dead"         // deprecated: reads dead letters, and publishes any trigger
	Admin     = "admin"        // has full access to the functions' account, for manual repairs
	Backend   = "backend"      // registers and renews service discovery entries
	Listener  = "listener"     // reads the events stream through one durable consumer
	Caller    = "caller"       // calls and triggers the public ops of one custom function
	Publisher = "publisher"    // publishes to the subjects of an application that it is granted
	Hive      = wire.Hive
	Sled      = wire.Sled // named by part and serial number
)

// Kinds lists all role kinds.
var Kinds = []string{Function, Operator, Trigger, Reader, Dead, Admin, Hive, Sled, Backend, Listener, Caller, Publisher}

// AllFunctions is the name in function:all, the role of a process that serves every function.
const AllFunctions = "all"

// roleSyntax lists the valid roles for error messages.
const roleSyntax = "operator, trigger, reader, dead, admin (each with an optional :NAME), backend:SERVICE[:NAME], listener:NAME, caller:FUNCTION[:NAME], publisher:NAME, hive:NAME, sled:PART:SERIAL[:HIVE], function:NAME, and for muster perms function:all"

// Parse parses a role in command-line form, such as "hive:h1".
func Parse(s string) (Role, error) { return newRole(strings.Split(s, ":")) }

// ParseUser parses the NATS user name of a role, such as "hive.h1".
func ParseUser(user string) (Role, error) { return newRole(strings.Split(user, ".")) }

// newRole builds a role from a kind followed by names. It rejects names with characters that are
// special in a subject or a server configuration file.
func newRole(parts []string) (Role, error) {
	r := Role{Kind: parts[0], Names: parts[1:]}
	if !slices.Contains(Kinds, r.Kind) {
		return r, errors.New("unknown role; valid roles are " + roleSyntax)
	}
	wantNames := 1
	switch r.Kind {
	case Sled:
		wantNames = min(max(len(r.Names), 2), 3)
	case Backend, Caller:
		wantNames = min(max(len(r.Names), 1), 2)
	case Operator, Trigger, Reader, Dead, Admin:
		if len(r.Names) == 0 { // the name defaults to the kind, as in "operator.operator"
			r.Names = []string{r.Kind}
		}
	}
	if len(r.Names) != wantNames {
		return r, fmt.Errorf("role %s has the wrong number of names; valid roles are %s", r.Kind, roleSyntax)
	}
	for _, name := range r.Names {
		if !wire.ValidName(name) {
			return r, fmt.Errorf("%q is not a valid name: it must match %s", name, wire.NamePattern)
		}
	}
	if r.IsCustom() || r.Kind == Caller {
		return r, custom.CheckName(r.Names[0])
	}
	return r, nil
}

// User returns the NATS user name: the kind and the names, joined by dots.
func (r Role) User() string { return r.Kind + "." + strings.Join(r.Names, ".") }

// String returns the role in command-line form.
func (r Role) String() string { return r.Kind + ":" + strings.Join(r.Names, ":") }

// Notice returns what to tell someone who creates a user whose role is more powerful than its name
// suggests, and "" for other roles.
func (r Role) Notice() string {
	const power = "may publish triggers, so it can run any command on a hive that runs agents, and thereby obtain any secret"
	switch r.Kind {
	case Trigger:
		return "the role trigger " + power
	case Dead:
		return "the role dead is deprecated; operators can use muster dead. It reads the BGP keys in dead letters, and " + power
	}
	return ""
}

// HiveName returns the name of the hive that the role acts as, or "" if there is none.
func (r Role) HiveName() string {
	if r.Kind == Hive || r.Kind == Sled && len(r.Names) == 3 {
		return r.Names[len(r.Names)-1]
	}
	return ""
}

// Inbox returns the prefix of the user's reply inboxes. An admin's prefix is nested under the
// prefix of the functions, because sleds may reply only to the functions' inboxes and an admin must
// be able to call sleds too.
func (r Role) Inbox() string {
	if r.IsCustom() {
		return custom.Inbox(r.Names[0])
	}
	if r.Kind == Admin {
		return wire.Inbox(wire.Functions + "." + r.User())
	}
	if r.Kind == Caller && len(r.Names) == 2 { // not below the prefix of the caller without a name
		return wire.Inbox("named." + r.User())
	}
	return wire.Inbox(r.User())
}

// ParseInbox reverses [Role.Inbox].
func ParseInbox(prefix string) (Role, error) {
	parts := strings.Split(prefix, ".")
	for i := range parts {
		for _, kind := range []string{parts[i], Function} {
			if r, err := newRole(append([]string{kind}, parts[i+1:]...)); err == nil && r.Inbox() == prefix {
				return r, nil
			}
		}
	}
	return Role{}, errors.New("no role has this inbox prefix")
}

// functions returns the function definitions from which the role's permissions are derived, or nil
// if the role has none. A hive or sled has its own definition, which includes its name.
func (r Role) functions() []runtime.Function {
	switch r.Kind {
	case Function:
		if r.IsCustom() {
			return []runtime.Function{spec.Custom(r.Names[0], r.Grants)}
		}
		return slices.DeleteFunc(builtin.Values(), func(fn runtime.Function) bool {
			return r.Names[0] != AllFunctions && fn.Name != r.Names[0]
		})
	case Hive:
		return []runtime.Function{hive.Function(r.Names[0])}
	case Sled:
		return []runtime.Function{sled.Function(wire.Baseboard{PartNumber: r.Names[0], SerialNumber: r.Names[1]})}
	}
	return nil
}

// Permissions returns the least permissions that the role needs.
func (r Role) Permissions() runtime.Permissions {
	p := r.builtInPermissions()
	if allow, deny := r.customCalls(); allow != nil {
		p.Publish, p.Deny = union(p.Publish, allow), deny
	}
	return p
}

// builtInPermissions returns the role's permissions without those for calling custom functions.
func (r Role) builtInPermissions() runtime.Permissions {
	switch r.Kind {
	case Operator, Reader:
		fns := builtin.Values()
		allowChanges := r.Kind == Operator
		p := runtime.CallerPermissions(fns, allowChanges, r.Inbox())
		p.Publish = union(p.Publish, discoverySubjects(fns))
		return p
	case Trigger:
		return runtime.TriggerPermissions(builtin.Values(), r.Inbox())
	case Dead:
		return runtime.DeadPermissions(r.Inbox())
	case Backend:
		if len(r.Names) == 1 {
			return spec.BackendPermissions(r.Names[0], "*", r.Inbox()) // any backend of the service
		}
		return spec.BackendPermissions(r.Names[0], r.Names[1], r.Inbox())
	case Listener:
		return spec.ListenerPermissions(r.Names[0], r.Inbox())
	case Caller:
		return runtime.Permissions{Subscribe: []string{r.Inbox() + ".>"}}
	case Publisher:
		return runtime.Permissions{Publish: publisherSubjects(r.Grants.Sources), Subscribe: []string{r.Inbox() + ".>"}}
	case Admin:
		return runtime.Permissions{Publish: []string{">"}, Subscribe: []string{">"}}
	}
	p := runtime.PermissionsOf(r.functions(), r.Inbox())
	if r.Kind == Function && r.Names[0] == AllFunctions {
		// A discovery request from another account reaches every function on the connection, and
		// allow_responses would let only one of them reply.
		p.Publish = union(p.Publish, []string{custom.ImportedReplies})
	}
	if r.Kind == Function && (r.Names[0] == AllFunctions || r.Names[0] == wire.Registry) {
		p.Deny = registryExceptions(p.Publish)
	}
	if r.Kind == Sled && len(r.Names) == 3 { // this sled also connects as the hive names[2]
		h := Role{Kind: Hive, Names: r.Names[2:]}.Permissions()
		p.Publish = union(p.Publish, h.Publish)
		p.Subscribe = append(p.Subscribe, h.Subscribe...)
	}
	return p
}

func union(a, b []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}
