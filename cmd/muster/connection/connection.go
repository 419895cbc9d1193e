// Package connection gives commands their NATS connection flags, and turns connection failures into
// exit codes. Commands embed [Flags]; start reading at [Flags.Dial]. Package dial interprets the
// flags.
package connection

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"time"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/perms"
	"muster/internal/dial"
	"muster/runtime"
)

// Flags are the connection flags shared by all commands that use NATS.
type Flags struct {
	NATS    string `name:"nats" placeholder:"URL" help:"Comma-separated NATS server URLs. Defaults to $$NATS_URL, then the NATS context, then localhost."`
	Creds   string `placeholder:"FILE" help:"NATS credentials file. Defaults to $$NATS_CREDS, then the NATS context."`
	Context string `placeholder:"NAME" help:"NATS context: a name from nats context ls, or a file. Defaults to $$NATS_CONTEXT, then, if no servers are given, the selected context."`
	TLSCA   string `name:"tlsca" placeholder:"FILE" help:"CA certificate for verifying the servers. Defaults to $$NATS_CA, then the NATS context, then the system's CAs."`
	Inbox   string `name:"inbox-prefix" placeholder:"PREFIX" help:"Prefix of reply inbox subjects. Defaults to $$MUSTER_INBOX_PREFIX, then the NATS context, then the prefix that muster perms assigned to the user, then _INBOX."`
}

// WithEnv returns c with unset flags filled in from the environment. If --context is set, the
// environment is ignored, so that a leftover NATS_URL or NATS_CREDS cannot override the context.
func (c Flags) WithEnv() Flags { return Flags(dial.Flags(c).WithEnv()) }

// Dial connects to NATS. Servers and credentials from flags or the environment override those of a
// NATS context. An invalid setting, such as a missing NATS context or file, is a usage error. So is
// a NATS context that sets a JetStream domain or API prefix, which Muster does not support.
func (c Flags) Dial(options ...nats.Option) (*nats.Conn, error) {
	return withExitCode(dial.Flags(c).Dial(assignedInbox, options...))
}

// DialToAsk is like Dial, for commands that only send requests to Muster's functions and never use
// JetStream directly. It ignores a NATS context's JetStream settings instead of rejecting them.
func (c Flags) DialToAsk(options ...nats.Option) (*nats.Conn, error) {
	return withExitCode(dial.Flags(c).DialToAsk(assignedInbox, options...))
}

func withExitCode(nc *nats.Conn, err error) (*nats.Conn, error) {
	if _, isSetting := errors.AsType[dial.SettingError](err); isSetting {
		return nil, cli.Exit(cli.Usage, err)
	}
	return nc, err
}

// Refusable returns a child of ctx and a dial option. If the server reports a permission violation
// on the connection dialed with that option, the child is canceled with the violation as its cause.
// A command can then fail immediately instead of waiting for a reply that will never arrive.
func Refusable(ctx context.Context) (context.Context, nats.Option) {
	ctx, cancel := context.WithCancelCause(ctx)
	return ctx, nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) {
		if errors.Is(err, nats.ErrPermissionViolation) {
			cancel(err)
		}
	})
}

// Failed wraps the error of an operation that ran under ctx, and attaches an exit code: Refused
// after a permission violation (see [Refusable]), Interrupted after any other cancellation, and
// Unavailable otherwise. The operation's description becomes the message prefix.
func Failed(ctx context.Context, operation string, err error) error {
	switch cause := context.Cause(ctx); {
	case errors.Is(cause, nats.ErrPermissionViolation):
		return cli.Exit(cli.Refused, fmt.Errorf("%s: %w", operation, cause))
	case errors.Is(cause, context.Canceled):
		return cli.Exit(cli.Interrupted, fmt.Errorf("%s: interrupted; the operation may still take effect", operation))
	}
	return cli.Exit(cli.Unavailable, fmt.Errorf("%s: %w", operation, err))
}

// tlsInternalError is the alert with which a node rejects clients while it starts. crypto/tls exports no
// type for an alert that it has received, so only the texts can be compared.
const tlsInternalError = tls.AlertError(80)

// DialFailed attaches the exit code Unavailable and a hint to an error from Dial. An error that
// already has an exit code, such as a usage error, is returned unchanged.
func DialFailed(err error) error {
	if e, ok := errors.AsType[*cli.Ended](err); ok {
		return e
	}
	if errors.Is(err, nats.ErrAuthorization) {
		return cli.Exit(cli.Unavailable, fmt.Errorf("connect to NATS: %w; the credentials are missing, unknown to the server or revoked. Choose a user with --context or --creds, or get a new token for muster login", err))
	}
	if _, isForeign := errors.AsType[x509.UnknownAuthorityError](err); isForeign {
		return cli.Exit(cli.Unavailable, fmt.Errorf("connect to NATS: %w; name the servers' CA with --context or --tlsca, or enrol again if the cluster has a new secret", err))
	}
	if alert, ok := errors.AsType[*net.OpError](err); ok && alert.Op == "remote error" && alert.Err.Error() == tlsInternalError.Error() {
		return cli.Exit(cli.Unavailable, fmt.Errorf("connect to NATS: %w; the node is probably still starting or restoring, so wait for its ready line", err))
	}
	if errors.Is(err, nats.ErrTLS) && errors.Is(err, io.EOF) {
		return cli.Exit(cli.Unavailable, fmt.Errorf("connect to NATS: %w; the server's log has the cause. A node that is cut off from the others cannot check a new user, so try another node", err))
	}
	return cli.Exit(cli.Unavailable, fmt.Errorf("connect to NATS: %w; check that the server is running, and set its address and your credentials with --context, or with --nats, --creds and --tlsca", err))
}

// CloseBus closes bus, and waits at most timeout for its pending messages. It takes no ctx, because
// a command's ctx has usually ended by the time the command closes bus.
func CloseBus(bus *runtime.Bus, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return bus.Close(ctx)
}

// assignedInbox returns the only inbox prefix to which the NATS user may subscribe, if the user was
// created by `muster perms`, and otherwise "".
func assignedInbox(o *nats.Options) string {
	user := o.User
	if o.UserJWT != nil {
		token, err := o.UserJWT()
		if err != nil {
			return "" // the connection attempt reports invalid credentials
		}
		user = perms.User(token)
	}
	if user == "" && len(o.Servers) > 0 {
		if u, err := url.Parse(o.Servers[0]); err == nil && u.User != nil {
			user = u.User.Username()
		}
	}
	return perms.Inbox(user)
}
