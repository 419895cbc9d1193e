package perms

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/nats-io/jwt/v2"

	"muster/cmd/muster/cli"
	"muster/internal/server/role"
)

// This file adds the exports and imports between the NATS accounts to their JWTs.

// addExports adds an account's exports to its claims. An importing account needs an activation token.
func addExports(c *jwt.AccountClaims, account string) {
	multiReply := func(name, subject string) *jwt.Export {
		return &jwt.Export{Name: name, Subject: jwt.Subject(subject), Type: jwt.Service, TokenReq: true, ResponseType: jwt.ResponseTypeStream}
	}
	switch account {
	case role.AccountInside:
		c.Exports.Add(
			&jwt.Export{Name: "everything", Subject: role.SingleReplyExport, Type: jwt.Service, TokenReq: true},
			&jwt.Export{Name: "everything", Subject: ">", Type: jwt.Stream, TokenReq: true},
		)
		for _, s := range append(slices.Clone(role.MultiReplyExports), role.TriggerPulls) {
			c.Exports.Add(multiReply(s.Subject, s.Name))
		}
	case role.AccountCustom:
		c.Exports.Add(&jwt.Export{Name: "requests", Subject: role.CustomRequests, Type: jwt.Service, TokenReq: true}, multiReply("discovery", role.CustomDiscovery))
	}
}

// addImports adds an account's imports to its claims, with activation tokens from the exporting accounts.
func (a authority) addImports(c *jwt.AccountClaims, account string) error {
	var imports []role.Import
	switch account {
	case role.AccountOutside:
		imports = a.grants.accounts().OutsideImports()
	case role.AccountCustom:
		imports = role.CustomImports()
	}
	for _, i := range imports {
		signer, kind := a.accounts[i.From], jwt.Service
		if i.Stream {
			kind = jwt.Stream
		}
		if signer.KeyPair == nil {
			return cli.Exit(cli.Usage, fmt.Errorf("the keys directory in --out has operator.nk but no %s.nk; restore %[1]s.nk to update the accounts, or move operator.nk away too if you only want to create users", accountFiles[i.From]))
		}
		activation := jwt.NewActivationClaims(c.Subject)
		activation.ImportSubject, activation.ImportType = ">", kind
		token, err := activation.Encode(signer)
		if err != nil {
			return fmt.Errorf("sign the activation token for account %s: %w", c.Name, err)
		}
		c.Imports.Add(&jwt.Import{
			Name: cmp.Or(i.Local, i.Subject), Subject: jwt.Subject(i.Subject), LocalSubject: jwt.RenamingSubject(i.Local),
			Account: signer.public, Token: token, Type: kind, Share: i.Share,
		})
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
