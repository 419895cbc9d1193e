package perms

import (
	"slices"
	"strings"

	"github.com/nats-io/jwt/v2"

	"muster/wire"
)

// answeredOnce is the export of all that is asked across the border and answered once; each such subject has three tokens or more.
const answeredOnce = "*.*.>"

// streamed are requests with many answers. A server remembers each for minutes, so they have exports of their own. An account's token
// takes no export that lies within another: so they cross under an alias of two tokens, which the functions' account maps back.
var streamed = []crossing{
	{subject: wire.APIConsumerNext(wire.StreamEvents, "*"), alias: "_PULL.*"},
	{subject: strings.Replace(wire.Ping(""), wire.Service(""), "*", 1), alias: "_PING.*"},
}

type crossing struct{ subject, alias string }

// mapped is what the alias is mapped to.
func (c crossing) mapped() string { return strings.Replace(c.subject, "*", "$1", 1) }

// unstreamed are those of the subjects that are answered once.
func unstreamed(subjects []string) []string {
	return slices.DeleteFunc(subjects, func(s string) bool {
		return slices.ContainsFunc(streamed, func(c crossing) bool { return wire.Within(s, c.subject) })
	})
}

// export has the functions' account export all services and streams to those whom it gives a token for them.
func export(c *jwt.AccountClaims) {
	c.Exports.Add(
		&jwt.Export{Name: "everything", Subject: answeredOnce, Type: jwt.Service, TokenReq: true},
		&jwt.Export{Name: "everything", Subject: ">", Type: jwt.Stream, TokenReq: true},
	)
	for _, s := range streamed {
		c.Exports.Add(&jwt.Export{Name: s.subject, Subject: jwt.Subject(s.alias), Type: jwt.Service, TokenReq: true, ResponseType: jwt.ResponseTypeStream})
		c.AddMapping(jwt.Subject(s.alias), jwt.WeightedMapping{Subject: jwt.Subject(s.mapped())})
	}
}
