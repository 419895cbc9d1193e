// Package admin implements the commands that administer a cluster of `muster server`: [User],
// [Login] and [Backup].
package admin

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/server/enrol"
	"muster/internal/server/role"
	"muster/internal/server/users"
)

// User holds the subcommands of `muster user`.
type User struct {
	Add    userAdd    `cmd:"" help:"Print a token with which a hive, sled, person or program enrols."`
	Audit  userAudit  `cmd:"" help:"List who did what, and when."`
	Grant  userGrant  `cmd:"" help:"Replace the grants of a function's or a publisher's user."`
	List   userList   `cmd:"" help:"List the users and the tokens that can still be used."`
	Revoke userRevoke `cmd:"" help:"Revoke a user or a token, and close the user's connections."`
}

// Help is printed by muster user --help.
func (User) Help() string {
	return `These commands manage the users of muster server, and need the role admin. For your own NATS servers, use muster perms.`
}

// requestTimeout is how long a command retries while the cluster is unavailable. It outlasts the
// election of a new leader.
const requestTimeout = 15 * time.Second

// asAdmin connects to the account that manages users, and calls do. action describes the command
// for its errors.
func asAdmin(ctx context.Context, flags connection.Flags, action string, do func(context.Context, *nats.Conn) error) error {
	ctx, cancelOnDenial := connection.Refusable(ctx)
	nc, err := flags.DialToAsk(nats.Name(users.AdminConnection), cancelOnDenial)
	if err != nil {
		return connection.DialFailed(err)
	}
	defer nc.Close()
	if _, err = users.Ops(ctx, nc); err == nil {
		err = do(ctx, nc)
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(context.Cause(ctx), nats.ErrPermissionViolation):
		return cli.Exit(cli.Refused, fmt.Errorf("%s: only a user with the role admin may do this, such as admin.json in a node's store", action))
	case ctx.Err() != nil:
		return connection.Failed(ctx, action, err)
	default:
		return cli.Exit(enrol.ExitCode(err), fmt.Errorf("%s: %w", action, err))
	}
}

type userAdd struct {
	connection.Flags
	Role   string            `arg:"" help:"hive:NAME, sled:PART:SERIAL[:HIVE], operator:NAME, reader:NAME, admin:NAME, trigger:NAME, dead:NAME (deprecated), listener:NAME, function:NAME, caller:FUNCTION[:NAME], publisher:NAME or backend:SERVICE[:NAME]. With just hive, each host enrols under its own new name."`
	Uses   int               `default:"1" placeholder:"N" help:"Number of hosts that may enrol with the token, for the role hive without a name (default ${default})."`
	Labels map[string]string `mapsep:"," placeholder:"KEY=VALUE,..." help:"Labels that a hive gets when it enrols."`
	grantFlags
	Expires time.Duration `default:"24h" placeholder:"DURATION" help:"How long the token can be used (default ${default}). The user that it enrols does not expire."`
	Bearer  bool          `help:"Enrol a caller at once, and print its bearer token for the HTTP ingress. It is valid until the user is revoked."`
}

// Help is printed by muster user add --help.
func (userAdd) Help() string {
	return `Pass the token to muster hive --token, muster sled --token or muster login. Until it is used, treat it like a password. Running the command again for the same user replaces its unused token.`
}

func (c userAdd) Run(ctx context.Context, std cli.Streams) (err error) {
	var token users.Token
	_, _ = rand.Read(token.Secret[:]) // never fails
	request := users.AddRequest{Role: c.Role, Hash: token.Hash(), Uses: c.Uses, LifetimeSeconds: int64(c.Expires.Seconds()), Labels: c.Labels}
	request.Access = custom.Grants(c.grantFlags)
	if token.Role, err = request.Validate(); err != nil {
		return cli.Exit(cli.Usage, err)
	} else if c.Bearer && !strings.HasPrefix(token.Role, role.Caller+":") {
		return cli.Exit(cli.Usage, errors.New("--bearer needs the role caller:FUNCTION or caller:FUNCTION:NAME"))
	} else if c.Bearer && c.Expires != defaultExpiry {
		return cli.Exit(cli.Usage, errors.New("a bearer token does not expire; omit --expires, and end it with muster user revoke"))
	}
	return asAdmin(ctx, c.Flags, "add "+token.Role, func(ctx context.Context, nc *nats.Conn) error {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		if token.Cluster, err = users.Call[users.Cluster](ctx, nc, users.OpAdd, request); err == nil && c.Bearer {
			return printBearer(ctx, std.Out, token)
		} else if err == nil {
			fmt.Fprintln(std.Out, token.Text())
			if r, err := role.Parse(token.Role); err == nil && r.Notice() != "" {
				fmt.Fprintln(std.Err, "muster:", r.Notice())
			}
		}
		return err
	})
}

// defaultExpiry is the default of --expires.
const defaultExpiry = 24 * time.Hour

// printBearer enrols the token's user, and prints its key as a bearer token.
func printBearer(ctx context.Context, out io.Writer, token users.Token) error {
	bearer, err := enrol.Bearer(ctx, token)
	if err != nil {
		return fmt.Errorf("enrol at %s: %w; run muster user revoke %s, and add it again", token.URL(), err, token.Role)
	}
	fmt.Fprintln(out, bearer)
	return nil
}

type grantFlags struct {
	Sends   []string `placeholder:"FUNCTION.OP" help:"Ops of other functions to which a function may send."`
	Events  []string `placeholder:"KIND" help:"Events to which a function may react: hive, rack, service, or another function's name."`
	Sources []string `name:"subjects" placeholder:"SUBJECT" help:"Subjects of an application, such as 'git.push.*', to which a function may subscribe or a publisher may publish."`
}

type userGrant struct {
	connection.Flags
	Role string `arg:"" help:"The user, such as function:ipam or publisher:git."`
	grantFlags
}

// Help is printed by muster user grant --help.
func (userGrant) Help() string {
	return `Name all grants, because the function loses any others. Its replicas reconnect, and need no restart. muster user list shows the current grants.`
}

func (c userGrant) Run(ctx context.Context, std cli.Streams) error {
	request := users.AccessRequest{Role: c.Role, Access: custom.Grants(c.grantFlags), ID: rand.Text()}
	if err := request.Validate(); err != nil {
		return cli.Exit(cli.Usage, err)
	}
	return asAdmin(ctx, c.Flags, "grant", func(ctx context.Context, nc *nats.Conn) error {
		r, err := callUntilInEffect(ctx, nc, users.OpAccess, request)
		if err == nil {
			fmt.Fprintf(std.Out, "%s has %s\n", c.Role, cmp.Or(request.Access.Flags(), "no grants"))
			printConfirmations(std.Out, r)
		}
		return err
	})
}

// effectTimeout outlasts the time that nodes need to drop their routes to one that is paused.
const effectTimeout = 2 * requestTimeout

// callUntilInEffect repeats a revocation, or a change of grants, until no node can pass on a message that
// it forbids. That takes seconds if a node does not confirm it; see [users.Lease].
func callUntilInEffect[In any](ctx context.Context, nc *nats.Conn, op string, request In) (users.Revoked, error) {
	var majorityAt time.Time
	for began := time.Now(); ; ctxtime.Sleep(ctx, 200*time.Millisecond) {
		asked := time.Now()
		attempt, cancel := context.WithTimeout(ctx, requestTimeout)
		r, err := users.Call[users.Revoked](attempt, nc, op, request)
		cancel()
		hasMajority := len(r.Confirmed) > len(r.Unconfirmed)
		switch {
		case err != nil || len(r.Unconfirmed) == 0:
			return r, err
		case hasMajority && majorityAt.IsZero():
			majorityAt = time.Now()
			ctxtime.Sleep(ctx, users.Lease)
		case hasMajority && len(r.Connected) == 0 && asked.Sub(majorityAt) >= users.Lease:
			return r, nil
		case time.Since(began) > effectTimeout:
			return r, &notInEffect{r.Unconfirmed}
		}
	}
}

// notInEffect is the error of a change to a user that is stored, and that some nodes may ignore.
type notInEffect struct{ nodes []string }

func (e *notInEffect) Error() string {
	return "the change is stored, but the user may keep its access through " + strings.Join(e.nodes, " and ") + "; restart or stop that node, and run the command again"
}

func printConfirmations(out io.Writer, r users.Revoked) {
	if len(r.Confirmed) > 0 {
		fmt.Fprintf(out, "in effect on: %s\n", strings.Join(r.Confirmed, ", "))
	}
	if len(r.Unconfirmed) > 0 {
		fmt.Fprintf(out, "not confirmed by: %s (a node that is down or cut off accepts no change until it has caught up)\n", strings.Join(r.Unconfirmed, ", "))
	}
}

type userRevoke struct {
	connection.Flags
	Name string `arg:"" help:"A user such as hive:h1, or token:ID, from muster user list."`
}

// Help is printed by muster user revoke --help.
func (userRevoke) Help() string {
	return `Revoking a user also revokes the unused tokens for it, and those that it created as an admin. Revoking a token does not affect the users that it has enrolled. A revoked hive keeps running its agents.`
}

func (c userRevoke) Run(ctx context.Context, std cli.Streams) error {
	if _, err := role.Parse(c.Name); err != nil && !strings.HasPrefix(c.Name, users.TokenPrefix) {
		return cli.Exit(cli.Usage, fmt.Errorf("name a user or token as muster user list shows it, such as operator:alice: %w", err))
	}
	return asAdmin(ctx, c.Flags, "revoke", func(ctx context.Context, nc *nats.Conn) error {
		r, err := callUntilInEffect(ctx, nc, users.OpRevoke, users.RevokeRequest{Name: c.Name, ID: rand.Text()})
		if err != nil {
			if _, isStored := errors.AsType[*notInEffect](err); !isStored && users.AsRefusal(err).Reason == users.Unavailable {
				err = fmt.Errorf("%w; the revocation may not be stored, so run the command again once a majority of the nodes is up", err)
			}
			return err
		}
		fmt.Fprintf(std.Out, "revoked %s\n", c.Name)
		printConfirmations(std.Out, r)
		return nil
	})
}
