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

// role is somebody whom a NATS server lets in: what is permitted, and who it is.
type role struct {
	kind  string
	names []string // function, hive, part and serial number, or a person's or program's own name
}

// Kinds of roles.
const (
	roleFunction = wire.Functions // serves one function, or all
	roleOperator = "operator"     // asks for everything
	roleTrigger  = "trigger"      // publishes triggers
	roleReader   = "reader"       // asks for what changes nothing, and hears events
	roleDead     = "dead"         // looks at dead triggers and replays them
	roleAdmin    = "admin"        // repairs by hand: may do everything where the buckets are
	roleBackend  = "backend"      // keeps leases of one service, or of one backend
	roleListener = "listener"     // keeps one durable consumer of the events
	roleHive     = wire.Hive
	roleSled     = wire.Sled
)

var roleKinds = []string{roleFunction, roleOperator, roleTrigger, roleReader, roleDead, roleAdmin, roleHive, roleSled, roleBackend, roleListener}

// allFunctions is the name of the role that serves every function in one process.
const allFunctions = "all"

// roleForms is what a role may look like, for help and errors.
const roleForms = "function:NAME (or function:all), operator, trigger, reader, dead, admin (each perhaps with :NAME), backend:SERVICE[:NAME], listener:NAME, hive:NAME, sled:PART:SERIAL[:HIVE]"

// parseRole reads a role as the command line has it. Names that would break out of a subject or of a configuration file
// are refused.
func parseRole(s string) (role, error) { return roleOf(strings.Split(s, ":")) }

// userRole reads the name of a NATS user that was made for a role.
func userRole(user string) (role, error) { return roleOf(strings.Split(user, ".")) }

func roleOf(parts []string) (role, error) {
	r := role{kind: parts[0], names: parts[1:]}
	if !slices.Contains(roleKinds, r.kind) {
		return r, errors.New("no such role; there are " + roleForms)
	}
	want := 1
	switch r.kind {
	case roleSled:
		want = min(max(len(r.names), 2), 3)
	case roleBackend:
		want = min(max(len(r.names), 1), 2)
	case roleOperator, roleTrigger, roleReader, roleDead, roleAdmin:
		if len(r.names) == 0 {
			r.names = []string{r.kind}
		}
	}
	if len(r.names) != want {
		return r, fmt.Errorf("%d names where role %s has %d; there are %s", len(r.names), r.kind, want, roleForms)
	}
	for _, name := range r.names {
		if !wire.ValidName(name) {
			return r, fmt.Errorf("%q is not a name: it must match %s", name, wire.NamePattern)
		}
	}
	if r.kind == roleFunction && r.names[0] != allFunctions && !slices.Contains(functions.Names(), r.names[0]) {
		return r, errors.New("no such function; there are " + strings.Join(functions.Names(), ", ") + ", " + allFunctions)
	}
	return r, nil
}

// user is the name of the NATS user: the kind and the names with dots between them.
func (r role) user() string { return r.kind + "." + strings.Join(r.names, ".") }

// Inbox is the prefix of the private inboxes of a NATS user that was made for a role, "" of any other.
func Inbox(user string) string {
	r, err := userRole(user)
	if err != nil {
		return ""
	}
	return r.inbox()
}

// inbox is the prefix of the user's private inboxes. An admin's are among those of functions: sleds may answer no others.
func (r role) inbox() string {
	if r.kind == roleAdmin {
		return wire.Inbox(wire.Functions + "." + r.user())
	}
	return wire.Inbox(r.user())
}

// Accounts of the NATS server: functions trust each other, everybody else is in another account.
const (
	accountInside  = "MUSTER"
	accountOutside = "MUSTER_OUTSIDE"
)

// account is the one that the user is in.
func (r role) account() string {
	if r.kind == roleFunction || r.kind == roleAdmin {
		return accountInside
	}
	return accountOutside
}

// border is what the one account imports from the other, whoever is in them.
func border() runtime.Border {
	inside := []runtime.Permissions{role{roleFunction, []string{allFunctions}}.permissions()}
	var outside []runtime.Permissions
	for _, kind := range roleKinds {
		anybody := role{kind, []string{"*"}}
		if kind == roleSled {
			anybody.names = []string{"*", "*"}
		}
		if anybody.account() == accountOutside {
			outside = append(outside, anybody.permissions())
		}
	}
	return runtime.BorderOf(inside, outside)
}

// functions are those that a process in this role serves.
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

// permissions are what the role must be let do, and no more.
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
			return spec.BackendPermissions(r.names[0], "*", r.inbox())
		}
		return spec.BackendPermissions(r.names[0], r.names[1], r.inbox())
	case roleListener:
		return spec.ListenerPermissions(r.names[0], r.inbox())
	case roleAdmin:
		return runtime.Permissions{Publish: []string{">"}, Subscribe: []string{">"}}
	}
	p := runtime.PermissionsOf(r.functions(), r.inbox())
	if r.kind == roleSled && len(r.names) == 3 { // it connects once more, as the hive
		h := role{roleHive, r.names[2:]}.permissions()
		p.Publish = slices.Compact(slices.Sorted(slices.Values(append(p.Publish, h.Publish...))))
		p.Subscribe = append(p.Subscribe, h.Subscribe...)
	}
	return p
}
