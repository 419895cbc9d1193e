package perms

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"muster/cmd/muster/functions"
	"muster/edge/hive"
	"muster/edge/sled"
	"muster/runtime"
	"muster/runtime/spec"
	"muster/wire"
)

// role identifies one NATS user and determines its permissions. On the command line it is written
// as the kind followed by the names, separated by colons, as in "hive:h1".
type role struct {
	kind  string   // one of roleKinds
	names []string // identify the user within its kind; see roleSyntax
}

// Role kinds. A function is one of Muster's NATS services, and a trigger is an asynchronous request
// that is queued in a stream.
const (
	roleFunction = wire.Functions // serves one function, or all of them
	roleOperator = "operator"     // sends any request
	roleTrigger  = "trigger"      // publishes triggers
	roleReader   = "reader"       // sends read-only requests and subscribes to events
	roleDead     = "dead"         // inspects and replays dead-lettered triggers
	roleAdmin    = "admin"        // has full access to the functions' account, for manual repairs
	roleBackend  = "backend"      // registers and renews service discovery entries
	roleListener = "listener"     // reads the events stream through one durable consumer
	roleHive     = wire.Hive      // a managed host
	roleSled     = wire.Sled      // a server in a rack, named by part and serial number
)

var roleKinds = []string{roleFunction, roleOperator, roleTrigger, roleReader, roleDead, roleAdmin, roleHive, roleSled, roleBackend, roleListener}

// allFunctions is the name in function:all, the role of a process that serves every function.
const allFunctions = "all"

// roleSyntax lists the valid roles for error messages.
const roleSyntax = "function:NAME (or function:all), operator, trigger, reader, dead, admin (each with an optional :NAME), backend:SERVICE[:NAME], listener:NAME, hive:NAME, sled:PART:SERIAL[:HIVE]"

// parseRole parses a role in command-line form, such as "hive:h1".
func parseRole(s string) (role, error) { return newRole(strings.Split(s, ":")) }

// parseUserName parses the NATS user name of a role, such as "hive.h1".
func parseUserName(user string) (role, error) { return newRole(strings.Split(user, ".")) }

// newRole builds a role from a kind followed by names. It rejects names with characters that are
// special in a subject or a server configuration file.
func newRole(parts []string) (role, error) {
	r := role{kind: parts[0], names: parts[1:]}
	if !slices.Contains(roleKinds, r.kind) {
		return r, errors.New("unknown role; valid roles are " + roleSyntax)
	}
	wantNames := 1
	switch r.kind {
	case roleSled:
		wantNames = min(max(len(r.names), 2), 3)
	case roleBackend:
		wantNames = min(max(len(r.names), 1), 2)
	case roleOperator, roleTrigger, roleReader, roleDead, roleAdmin:
		if len(r.names) == 0 { // the name defaults to the kind, as in "operator.operator"
			r.names = []string{r.kind}
		}
	}
	if len(r.names) != wantNames {
		return r, fmt.Errorf("got %d names, but role %s takes %d; valid roles are %s", len(r.names), r.kind, wantNames, roleSyntax)
	}
	for _, name := range r.names {
		if !wire.ValidName(name) {
			return r, fmt.Errorf("%q is not a valid name: it must match %s", name, wire.NamePattern)
		}
	}
	if r.kind == roleFunction && r.names[0] != allFunctions && !slices.Contains(functions.Names(), r.names[0]) {
		return r, errors.New("unknown function; valid functions are " + strings.Join(functions.Names(), ", ") + ", " + allFunctions)
	}
	return r, nil
}

// user returns the NATS user name: the kind and the names, joined by dots.
func (r role) user() string { return r.kind + "." + strings.Join(r.names, ".") }

// Inbox returns the prefix of the reply inboxes that muster perms assigns to the named NATS user.
// It returns "" if the name is not that of a role.
func Inbox(user string) string {
	r, err := parseUserName(user)
	if err != nil {
		return ""
	}
	return r.inbox()
}

// inbox returns the prefix of the user's reply inboxes. An admin's prefix is nested under the
// prefix of the functions, because sleds may reply only to the functions' inboxes and an admin must
// be able to call sleds too.
func (r role) inbox() string {
	if r.kind == roleAdmin {
		return wire.Inbox(wire.Functions + "." + r.user())
	}
	return wire.Inbox(r.user())
}

// The two NATS accounts. Functions, which trust each other, and admins are in accountInside, which
// has JetStream. All other users are in accountOutside.
const (
	accountInside  = "MUSTER"
	accountOutside = "MUSTER_OUTSIDE"
)

// account returns the NATS account of the role's user.
func (r role) account() string {
	if r.kind == roleFunction || r.kind == roleAdmin {
		return accountInside
	}
	return accountOutside
}

// accountBoundary returns the subjects that accountOutside imports from accountInside. It uses
// wildcards for names, so the result does not depend on which users exist.
func accountBoundary() runtime.Border {
	inside := []runtime.Permissions{role{roleFunction, []string{allFunctions}}.permissions()}
	var outside []runtime.Permissions
	for _, kind := range roleKinds {
		wildcard := role{kind, []string{"*"}}
		if kind == roleSled {
			wildcard.names = []string{"*", "*"}
		}
		if wildcard.account() == accountOutside {
			outside = append(outside, wildcard.permissions())
		}
	}
	return runtime.BorderOf(inside, outside)
}

// functions returns the function definitions from which the role's permissions are derived, or nil
// if the role has none. A hive or sled has its own definition, which includes its name.
func (r role) functions() []runtime.Function {
	switch r.kind {
	case roleFunction:
		return slices.DeleteFunc(functions.Values(), func(fn runtime.Function) bool {
			return r.names[0] != allFunctions && fn.Name != r.names[0]
		})
	case roleHive:
		return []runtime.Function{hive.Function(r.names[0])}
	case roleSled:
		return []runtime.Function{sled.Function(wire.Baseboard{PartNumber: r.names[0], SerialNumber: r.names[1]})}
	}
	return nil
}

// permissions returns the least permissions that the role needs. The bool passed to
// CallerPermissions allows requests that change state.
func (r role) permissions() runtime.Permissions {
	switch r.kind {
	case roleOperator:
		return runtime.CallerPermissions(functions.Values(), true, r.inbox())
	case roleReader:
		return runtime.CallerPermissions(functions.Values(), false, r.inbox())
	case roleTrigger:
		return runtime.TriggerPermissions(functions.Values(), r.inbox())
	case roleDead:
		return runtime.DeadPermissions(r.inbox())
	case roleBackend:
		if len(r.names) == 1 {
			return spec.BackendPermissions(r.names[0], "*", r.inbox()) // any backend of the service
		}
		return spec.BackendPermissions(r.names[0], r.names[1], r.inbox())
	case roleListener:
		return spec.ListenerPermissions(r.names[0], r.inbox())
	case roleAdmin:
		return runtime.Permissions{Publish: []string{">"}, Subscribe: []string{">"}}
	}
	p := runtime.PermissionsOf(r.functions(), r.inbox())
	if r.kind == roleSled && len(r.names) == 3 { // this sled also connects as the hive names[2]
		h := role{roleHive, r.names[2:]}.permissions()
		p.Publish = slices.Compact(slices.Sorted(slices.Values(append(p.Publish, h.Publish...))))
		p.Subscribe = append(p.Subscribe, h.Subscribe...)
	}
	return p
}
