package role

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"muster/runtime"
	"muster/wire"
)

// The main NATS accounts. The built-in functions, which trust each other, and admins are in
// AccountInside, which has JetStream. Custom functions are in [AccountCustom]. All other users are in
// AccountOutside, which imports the subjects that they need.
const (
	AccountInside  = "MUSTER"
	AccountOutside = "MUSTER_OUTSIDE"
)

// Account returns the NATS account of the role's user.
func (r Role) Account() string {
	if r.IsCustom() {
		return AccountCustom
	}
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

// newMapping maps one pattern to another with the same wildcards.
func newMapping(from, to string) Mapping {
	for i := range strings.Count(to, "*") {
		to = strings.Replace(to, "*", fmt.Sprint("$", i+1), 1)
	}
	return Mapping{from, to}
}

// Mappings returns the subject mappings that an account has in every installation.
func Mappings(account string) (all []Mapping) {
	switch account {
	case AccountOutside:
		return []Mapping{newMapping(discoverAll.Subject, discoverAll.Name)}
	case AccountCustom:
		return nil
	}
	for _, a := range append(slices.Clone(MultiReplyExports), TriggerPulls) {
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
	inside := []runtime.Permissions{Role{Kind: Function, Names: []string{AllFunctions}}.Permissions()}
	var outside []runtime.Permissions
	for _, kind := range Kinds {
		wildcard := Role{Kind: kind, Names: []string{"*"}}
		if kind == Sled {
			wildcard.Names = []string{"*", "*"}
		}
		if wildcard.Account() == AccountOutside {
			outside = append(outside, wildcard.builtInPermissions())
		}
	}
	boundary := runtime.AccountBoundaryOf(inside, outside)
	// The reply of a custom function can be any JSON object. Through an import without a wildcard, a
	// caller could turn it into a request to delete a dead letter.
	boundary.Asked[slices.Index(boundary.Asked, wire.APIMessageDelete(wire.StreamDead))] = wire.APIMessageDelete("*")
	return slices.DeleteFunc(boundary.Asked, func(s string) bool {
		return slices.ContainsFunc(MultiReplyExports, func(a Alias) bool { return wire.Within(s, a.LocalSubject()) })
	}), boundary.Heard
}

// SharesSender reports whether the import of a request subject lets the server add a header that
// identifies the sender. Subjects that JetStream stores do not, because that header includes the
// sender's address and JWT, which would be stored with the message.
func SharesSender(subject string) bool { return wire.IsRequest(subject) }

// Accounts describes the accounts of one installation.
type Accounts struct {
	JetStream string              // the value of AccountInside's setting of that name
	Custom    bool                // AccountCustom exists
	Functions []string            // the custom functions that callers can reach
	Sources   map[string][]string // the subjects that are granted to each of them
}

// Write writes the accounts in the syntax of a nats-server configuration file, for the inside of its
// accounts block. It calls writeUsers at the end of each account.
func (c Accounts) Write(w io.Writer, writeUsers func(account string)) {
	finish := func(account string) {
		fmt.Fprintf(w, "    ]\n")
		if mappings := c.Mappings(account); mappings != nil {
			fmt.Fprintf(w, "    mappings {\n")
			for _, m := range mappings {
				fmt.Fprintf(w, "      %q: %q\n", m.From, m.To)
			}
			fmt.Fprintf(w, "    }\n")
		}
		writeUsers(account)
		fmt.Fprintf(w, "  }\n")
	}
	const multiReplyExport = "      { service: %q, accounts: [%s], response_type: stream }\n"
	importers := AccountOutside
	if c.Custom {
		importers += ", " + AccountCustom
	}
	fmt.Fprintf(w, "  # The built-in functions trust each other.\n  %s {\n    jetstream: %s\n    exports: [\n", AccountInside, c.JetStream)
	fmt.Fprintf(w, "      { service: %q, accounts: [%s] }\n      { stream: \">\", accounts: [%[2]s] }\n", SingleReplyExport, importers)
	for _, a := range MultiReplyExports {
		fmt.Fprintf(w, multiReplyExport, a.Name, AccountOutside)
	}
	if c.Custom {
		fmt.Fprintf(w, multiReplyExport, TriggerPulls.Name, AccountCustom)
	}
	finish(AccountInside)

	if c.Custom {
		fmt.Fprintf(w, "  # Custom functions. Their permissions limit each to its own streams.\n  %s {\n    exports: [\n", AccountCustom)
		fmt.Fprintf(w, "      { service: %q, accounts: [%s] }\n", CustomRequests, AccountOutside)
		fmt.Fprintf(w, multiReplyExport+"    ]\n    imports: [\n", CustomDiscovery, AccountOutside)
		writeImports(w, CustomImports())
		finish(AccountCustom)
	}

	fmt.Fprintf(w, "  # All other users. This account has no JetStream, so a misdirected reply is never stored.\n  %s {\n    imports: [\n", AccountOutside)
	writeImports(w, c.OutsideImports())
	finish(AccountOutside)
}

// OutsideImports returns all imports of AccountOutside.
func (c Accounts) OutsideImports() (all []Import) {
	services, streams := Imports()
	for _, s := range services {
		all = append(all, Import{From: AccountInside, Subject: s, Share: SharesSender(s)})
	}
	for _, a := range MultiReplyExports {
		all = append(all, Import{From: AccountInside, Subject: a.Name, Local: a.LocalSubject()})
	}
	for _, s := range streams {
		all = append(all, Import{From: AccountInside, Subject: s, Stream: true})
	}
	if c.Custom {
		all = append(all, Import{From: AccountInside, Subject: published(">")})
		all = append(all, CallerImports(c.Functions)...)
	}
	return all
}
