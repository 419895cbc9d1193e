package perms

import (
	"errors"
	"fmt"

	"github.com/nats-io/jwt/v2"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/role"
)

// This file adds the exports and imports between the NATS accounts to their JWTs.

// addExports adds the exports to the JWT claims of the inside account. An importing account needs an
// activation token.
func addExports(c *jwt.AccountClaims) {
	c.Exports.Add(
		&jwt.Export{Name: "everything", Subject: role.SingleReplyExport, Type: jwt.Service, TokenReq: true},
		&jwt.Export{Name: "everything", Subject: ">", Type: jwt.Stream, TokenReq: true},
	)
	for _, s := range role.MultiReplyExports {
		c.Exports.Add(&jwt.Export{Name: s.Subject, Subject: jwt.Subject(s.Name), Type: jwt.Service, TokenReq: true, ResponseType: jwt.ResponseTypeStream})
	}
}

// addImports adds imports from the inside account to c, with an activation token signed by it.
func (a authority) addImports(c *jwt.AccountClaims, kind jwt.ExportType, subjects []string) error {
	signer := a.accounts[role.AccountInside]
	if signer.KeyPair == nil {
		return cli.Exit(cli.Usage, errors.New("the keys directory in --out has operator.nk but no account.nk; restore account.nk to update the accounts, or move operator.nk away too if you only want to create users"))
	}
	activation := jwt.NewActivationClaims(c.Subject)
	activation.ImportSubject, activation.ImportType = ">", kind
	token, err := activation.Encode(signer)
	if err != nil {
		return fmt.Errorf("sign the activation token for account %s: %w", c.Name, err)
	}
	for _, s := range subjects {
		c.Imports.Add(&jwt.Import{Name: s, Subject: jwt.Subject(s), Account: signer.public, Token: token, Type: kind, Share: kind == jwt.Service && role.SharesSender(s)})
	}
	// Requests with several replies are exported separately, under aliases. The import maps each
	// alias back to the real subject.
	for _, s := range role.MultiReplyExports {
		if kind == jwt.Service {
			c.Imports.Add(&jwt.Import{
				Name: s.Subject, Subject: jwt.Subject(s.Name), LocalSubject: jwt.RenamingSubject(s.LocalSubject()), Account: signer.public, Token: token, Type: kind,
			})
		}
	}
	return nil
}

// loadAtStart makes the server load account before it accepts clients. At startup, the server loads
// only the system account and the accounts from which the system account imports, so this adds a
// dummy import on which nothing is published.
//
// Otherwise the account is loaded when its first client connects. If many clients connect together,
// as after a server restart, nats-server 2.15.2 admits them while it is still adding the imports,
// and some of their subscriptions never receive messages.
func loadAtStart(system, account *jwt.AccountClaims) {
	const subject = "_loaded"
	account.Exports.Add(&jwt.Export{Name: subject, Subject: subject, Type: jwt.Stream})
	system.Imports.Add(&jwt.Import{Name: subject, Subject: subject, Account: account.Subject, Type: jwt.Stream})
}
