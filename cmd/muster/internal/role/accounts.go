package role

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"muster/runtime"
	"muster/wire"
)

// The two NATS accounts. Functions, which trust each other, and admins are in AccountInside, which
// has JetStream. All other users are in AccountOutside, which imports the subjects that they need.
const (
	AccountInside  = "MUSTER"
	AccountOutside = "MUSTER_OUTSIDE"
)

// Account returns the NATS account of the role's user.
func (r Role) Account() string {
	if r.Kind == Function || r.Kind == Admin {
		return AccountInside
	}
	return AccountOutside
}

// SingleReplyExport is the service export for all requests that get one reply. The subjects of
// those requests all have at least three tokens.
const SingleReplyExport = "*.*.>"

// Alias is a subject that crosses the account boundary under another name. Both contain one
// wildcard.
type Alias struct{ Subject, Name string }

// MultiReplyExports are the requests that get many replies: pulls from a consumer of the events
// stream, and NATS micro discovery. The server tracks each request of a multi-reply export for
// minutes, which is too costly for all requests, so only these use such an export. An account JWT
// does not allow an export that is a subset of another, so each is exported under a two-token
// alias, which SingleReplyExport does not match. AccountInside maps the alias back to the subject.
var MultiReplyExports = []Alias{
	{wire.APIConsumerNext(wire.StreamEvents, "*"), "_PULL.*"},
	{discoverAll.Subject, discoverAll.Name},
	{"$SRV.PING.*", "_PING.*"}, {"$SRV.INFO.*", "_INFO.*"}, {"$SRV.STATS.*", "_STATS.*"},
}

// discoverAll covers the discovery requests that name no service, such as that of `nats micro ls`.
// AccountOutside renames them when they are published, so that they reach only the functions. Sleds
// are services in that account too, and a caller could direct a sled's reply to any subject that
// the sled may publish to.
var discoverAll = Alias{"$SRV.*", "_SRV.*"}

// LocalSubject returns the subject under which AccountOutside imports a.
func (a Alias) LocalSubject() string {
	if a == discoverAll {
		return a.Name
	}
	return a.Subject
}

// Mapping is a NATS subject mapping.
type Mapping struct{ From, To string }

func newMapping(from, to string) Mapping { return Mapping{from, strings.Replace(to, "*", "$1", 1)} }

// Mappings returns the subject mappings of an account.
func Mappings(account string) (all []Mapping) {
	if account == AccountOutside {
		return []Mapping{newMapping(discoverAll.Subject, discoverAll.Name)}
	}
	for _, a := range MultiReplyExports {
		all = append(all, newMapping(a.Name, a.Subject))
	}
	return all
}

// discoverySubjects returns what a user must publish to for `nats micro` to show the functions.
// The server checks permissions after it has applied Mappings.
func discoverySubjects(fns []runtime.Function) (all []string) {
	for _, fn := range fns {
		for _, s := range wire.DiscoverySubjects(fn.Name) {
			if wire.Within(s, discoverAll.Subject) {
				s = "_" + s[1:]
			}
			all = append(all, s)
		}
	}
	return all
}

// Imports returns the subjects that AccountOutside imports besides MultiReplyExports: requests with
// a single reply, and streams. It uses wildcards for names, so the result does not depend on which
// users exist.
func Imports() (services, streams []string) {
	inside := []runtime.Permissions{Role{Function, []string{AllFunctions}}.Permissions()}
	var outside []runtime.Permissions
	for _, kind := range Kinds {
		wildcard := Role{kind, []string{"*"}}
		if kind == Sled {
			wildcard.Names = []string{"*", "*"}
		}
		if wildcard.Account() == AccountOutside {
			outside = append(outside, wildcard.Permissions())
		}
	}
	boundary := runtime.BorderOf(inside, outside)
	return slices.DeleteFunc(boundary.Asked, func(s string) bool {
		return slices.ContainsFunc(MultiReplyExports, func(a Alias) bool { return wire.Within(s, a.LocalSubject()) })
	}), boundary.Heard
}

// SharesSender reports whether the import of a request subject lets the server add a header that
// identifies the sender. Subjects that JetStream stores do not, because that header includes the
// sender's address and JWT, which would be stored with the message.
func SharesSender(subject string) bool { return wire.IsRequest(subject) }

// WriteAccounts writes both accounts in the syntax of a nats-server configuration file, for the
// inside of its accounts block. jetStream is the value of AccountInside's setting of that name. It
// calls writeUsers at the end of each account.
func WriteAccounts(w io.Writer, jetStream string, writeUsers func(account string)) {
	finish := func(account string) {
		fmt.Fprintf(w, "    ]\n    mappings {\n")
		for _, m := range Mappings(account) {
			fmt.Fprintf(w, "      %q: %q\n", m.From, m.To)
		}
		fmt.Fprintf(w, "    }\n")
		writeUsers(account)
		fmt.Fprintf(w, "  }\n")
	}
	fmt.Fprintf(w, "  # Functions trust each other.\n  %s {\n    jetstream: %s\n    exports: [\n", AccountInside, jetStream)
	fmt.Fprintf(w, "      { service: %q, accounts: [%s] }\n      { stream: \">\", accounts: [%[2]s] }\n", SingleReplyExport, AccountOutside)
	for _, a := range MultiReplyExports {
		fmt.Fprintf(w, "      { service: %q, accounts: [%s], response_type: stream }\n", a.Name, AccountOutside)
	}
	finish(AccountInside)

	fmt.Fprintf(w, "  # All other users. This account has no JetStream, so a misdirected reply is never stored.\n  %s {\n    imports: [\n", AccountOutside)
	services, streams := Imports()
	for _, s := range services {
		share := ""
		if SharesSender(s) {
			share = ", share: true"
		}
		fmt.Fprintf(w, "      { service: { account: %s, subject: %q }%s }\n", AccountInside, s, share)
	}
	for _, a := range MultiReplyExports {
		fmt.Fprintf(w, "      { service: { account: %s, subject: %q }, to: %q }\n", AccountInside, a.Name, a.LocalSubject())
	}
	for _, s := range streams {
		fmt.Fprintf(w, "      { stream: { account: %s, subject: %q } }\n", AccountInside, s)
	}
	finish(AccountOutside)
}
