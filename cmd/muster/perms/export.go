package perms

import (
	"slices"
	"strings"

	"github.com/nats-io/jwt/v2"

	"muster/wire"
)

// This file defines what the NATS account of Muster's services (accountInside) exports to the
// account of all other users (accountOutside).

// singleReplyExport is the service export for all requests that get one reply. The subjects of
// those requests all have at least three tokens.
const singleReplyExport = "*.*.>"

// multiReplyExports are the requests that get many replies: pulls from a consumer of the events
// stream (the JetStream stream of all changes to Muster's records), and NATS micro pings. The
// server tracks each request of a multi-reply export for minutes, which is too costly for all
// requests, so only these use such an export. An account JWT does not allow an export that is a
// subset of another, so each is exported under a two-token alias, which singleReplyExport does not
// match. accountInside maps the alias back to the real subject.
var multiReplyExports = []aliasedExport{
	{subject: wire.APIConsumerNext(wire.StreamEvents, "*"), alias: "_PULL.*"},
	{subject: strings.Replace(wire.Ping(""), wire.Service(""), "*", 1), alias: "_PING.*"}, // $SRV.PING.*
}

// aliasedExport is a subject that is exported under an alias. Both contain one wildcard.
type aliasedExport struct{ subject, alias string }

// mappingTarget returns the destination of the subject mapping from the alias to the real subject.
func (c aliasedExport) mappingTarget() string { return strings.Replace(c.subject, "*", "$1", 1) }

// singleReplySubjects removes the subjects covered by multiReplyExports. It modifies the slice.
func singleReplySubjects(subjects []string) []string {
	return slices.DeleteFunc(subjects, func(s string) bool {
		return slices.ContainsFunc(multiReplyExports, func(c aliasedExport) bool { return wire.Within(s, c.subject) })
	})
}

// addExports adds the exports and mappings to the JWT claims of accountInside. An importing account
// needs an activation token.
func addExports(c *jwt.AccountClaims) {
	c.Exports.Add(
		&jwt.Export{Name: "everything", Subject: singleReplyExport, Type: jwt.Service, TokenReq: true},
		&jwt.Export{Name: "everything", Subject: ">", Type: jwt.Stream, TokenReq: true},
	)
	for _, s := range multiReplyExports {
		c.Exports.Add(&jwt.Export{Name: s.subject, Subject: jwt.Subject(s.alias), Type: jwt.Service, TokenReq: true, ResponseType: jwt.ResponseTypeStream})
		c.AddMapping(jwt.Subject(s.alias), jwt.WeightedMapping{Subject: jwt.Subject(s.mappingTarget())})
	}
}
