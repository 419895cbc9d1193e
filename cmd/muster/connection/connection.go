// Package connection works out which NATS servers to connect to and how to authenticate. Like the
// nats CLI, it reads flags, environment variables and NATS contexts (the nats CLI's JSON connection
// profiles). Commands embed [Flags]; start reading at [Flags.Dial].
//
// Any setting may contain a secret, even by mistake. Errors therefore name the flag, variable or
// context field that a setting came from, and do not print its value.
package connection

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/perms"
	"muster/internal/network"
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
func (c Flags) WithEnv() Flags {
	if c.Context != "" {
		return c
	}
	return Flags{
		NATS:    cmp.Or(c.NATS, os.Getenv("NATS_URL")),
		Creds:   cmp.Or(c.Creds, os.Getenv("NATS_CREDS")),
		Context: os.Getenv("NATS_CONTEXT"),
		TLSCA:   cmp.Or(c.TLSCA, os.Getenv("NATS_CA")),
		Inbox:   cmp.Or(c.Inbox, os.Getenv("MUSTER_INBOX_PREFIX")),
	}
}

// Dial connects to NATS. Servers and credentials from flags or the environment override those of a
// NATS context. An invalid setting, such as a missing NATS context or file, is a usage error. So is
// a NATS context that sets a JetStream domain or API prefix, which Muster does not support.
func (c Flags) Dial(options ...nats.Option) (*nats.Conn, error) {
	s, err := c.settings()
	if err == nil {
		err = s.reject("connect directly to the servers that host Muster's JetStream", "jetstream_domain", "jetstream_api_prefix", "jetstream_event_prefix")
	}
	if err != nil {
		return nil, err
	}
	return c.connect(s, options...)
}

// DialToAsk is like Dial, for commands that only send requests to Muster's services and never use
// JetStream directly. It ignores a NATS context's JetStream settings instead of rejecting them.
func (c Flags) DialToAsk(options ...nats.Option) (*nats.Conn, error) {
	s, err := c.settings()
	if err != nil {
		return nil, err
	}
	return c.connect(s, options...)
}

// connect dials with s, which holds the settings merged from the flags, the environment and the
// NATS context. The keys of s are the JSON field names of a NATS context.
func (c Flags) connect(s settings, options ...nats.Option) (*nats.Conn, error) {
	base, err := s.options()
	if err != nil {
		return nil, err
	}
	servers, err := s["url"].servers()
	if err != nil {
		return nil, err
	}
	return network.ConnectNATS(strings.Join(servers, ","), append(append(base, c.WithEnv().setInboxPrefix), options...)...)
}

// servers splits the setting into server URLs and validates each. An unset setting yields the
// default URL.
func (s setting) servers() ([]string, error) {
	urls := strings.FieldsFunc(s.value, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
	for _, server := range urls {
		if err := s.validateServerURL(server); err != nil {
			return nil, err
		}
	}
	if len(urls) == 0 {
		if s.value != "" {
			return nil, s.errorf("contains no server URL")
		}
		return []string{nats.DefaultURL}, nil
	}
	return urls, nil
}

// invalidHostChar matches a character that cannot occur in host:port.
var invalidHostChar = regexp.MustCompile(`[^0-9A-Za-z._:%\[\]-]`)

// seedLikeHost matches a whole or truncated NATS private key (seed) that was given as a host name.
// No real host name is expected to look like this.
var seedLikeHost = regexp.MustCompile(`^S[A-Z][A-Z2-7]{16,}$`)

// validateServerURL rejects a malformed URL before the NATS client sees it. The client would print
// the URL with its password in errors, and might send part of the password to DNS as a host name.
func (s setting) validateServerURL(server string) error {
	if !strings.Contains(server, "://") {
		server = "nats://" + server
	}
	u, err := url.Parse(server)
	wellFormed := err == nil && u.Host != "" && !invalidHostChar.MatchString(u.Host) && (u.Path == "" || u.Path == "/" || strings.HasPrefix(u.Scheme, "ws"))
	switch {
	case !wellFormed && strings.Contains(server, "$"):
		return s.errorf("has a $ in a server URL; check for an unexpanded variable")
	case strings.ContainsAny(server, `"'`) && (err != nil || u.User == nil):
		return s.errorf("has a quote character in a server URL; remove it")
	case err != nil || strings.Contains(u.Path+u.RawQuery+u.Fragment, "@"):
		return s.errorf("has a server URL that cannot be parsed; special characters in the user name and password must be percent-encoded, for example / as %%2F")
	case !slices.Contains([]string{"nats", "tls", "ws", "wss", "tcp"}, u.Scheme):
		return s.errorf("has a server URL with an unsupported scheme; use nats://, tls://, ws:// or wss://")
	case !wellFormed:
		return s.errorf("has a server URL with an invalid host; use the form nats://127.0.0.1:4222, and separate servers with commas")
	case seedLikeHost.MatchString(u.Hostname()):
		return s.errorf("has a private key in place of a server's host name")
	}
	return nil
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

// DialFailed attaches the exit code Unavailable and a hint to an error from Dial. An error that
// already has an exit code, such as a usage error, is returned unchanged.
func DialFailed(err error) error {
	if e, ok := errors.AsType[*cli.Ended](err); ok { // Ended is an error with an exit code
		return e
	}
	if errors.Is(err, nats.ErrAuthorization) {
		return cli.Exit(cli.Unavailable, fmt.Errorf("connect to NATS: %w; the credentials are missing, unknown to the server or revoked. Choose a user with --context or --creds, or get a new token for muster login", err))
	}
	if _, isForeign := errors.AsType[x509.UnknownAuthorityError](err); isForeign {
		return cli.Exit(cli.Unavailable, fmt.Errorf("connect to NATS: %w; name the servers' CA with --context or --tlsca, or enrol again if the cluster has a new secret", err))
	}
	return cli.Exit(cli.Unavailable, fmt.Errorf("connect to NATS: %w; check that the server is running, and set its address and your credentials with --context, or with --nats, --creds and --tlsca", err))
}

// CloseBus closes bus, a NATS connection, and waits at most timeout for its pending messages. It
// takes no ctx, because a command's ctx has usually ended by the time the command closes bus.
func CloseBus(bus *runtime.Bus, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return bus.Close(ctx)
}

// setInboxPrefix is a [nats.Option]. If the NATS user was created by the command `muster perms`,
// the option selects the only inbox prefix to which that user may subscribe. It keeps a prefix from
// --inbox-prefix or its variable. It also keeps a NATS context's prefix, unless --creds or its
// variable has replaced that context's user.
func (c Flags) setInboxPrefix(o *nats.Options) error {
	if c.Inbox != "" || o.InboxPrefix != "" && c.Creds == "" {
		return nil
	}
	user := o.User
	if o.UserJWT != nil {
		token, err := o.UserJWT()
		if err != nil {
			return nil //nolint:nilerr // the connection attempt reports invalid credentials
		}
		user = perms.User(token)
	}
	if user == "" && len(o.Servers) > 0 {
		if u, err := url.Parse(o.Servers[0]); err == nil && u.User != nil {
			user = u.User.Username()
		}
	}
	if inbox := perms.Inbox(user); inbox != "" {
		o.InboxPrefix = inbox
	}
	return nil
}
