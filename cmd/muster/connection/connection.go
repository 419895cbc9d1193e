// Package connection finds out where NATS is and who we are there, from flags, the environment and NATS contexts, as the nats tool
// does. Commands embed [Flags] and start with [Flags.Dial].
//
// Any setting may be a secret, or hold one by mistake. So what is wrong with one is told by who says it, and never repeats it.
package connection

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/perms"
	"muster/internal/network"
)

// Flags say where NATS is and who we are there.
type Flags struct {
	NATS    string `name:"nats" placeholder:"URL" help:"NATS servers, with commas between them; else $$NATS_URL, else those of the NATS context, else localhost."`
	Creds   string `placeholder:"FILE" help:"NATS credentials file; else $$NATS_CREDS, else what the NATS context says."`
	Context string `placeholder:"NAME" help:"NATS context, as nats context ls has it, or the file of one; else $$NATS_CONTEXT, else the selected one unless servers are given."`
	TLSCA   string `name:"tlsca" placeholder:"FILE" help:"Certificate authority that the servers' certificates are of; else $$NATS_CA, else what the NATS context says, else the system's."`
	Inbox   string `name:"inbox-prefix" placeholder:"PREFIX" help:"What the subjects of private inboxes begin with; else $$MUSTER_INBOX_PREFIX, else what the NATS context says, else that of the user if muster perms made it, else _INBOX."`
}

// WithEnv fills in from the environment what no flag says. A context that was given by a flag is not bent by NATS_URL or
// NATS_CREDS: whoever asks for a context must not end up elsewhere.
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

// Dial connects. An address or credentials that are given win over those of a context. What can not be used at all, a
// context or a file that is not there, is a usage error.
func (c Flags) Dial(options ...nats.Option) (*nats.Conn, error) {
	s, err := c.settings()
	if err == nil {
		err = s.withJetStream()
	}
	if err != nil {
		return nil, err
	}
	return c.connect(s, options...)
}

// DialToAsk is Dial for one who asks functions only: where JetStream is does not matter there.
func (c Flags) DialToAsk(options ...nats.Option) (*nats.Conn, error) {
	s, err := c.settings()
	if err != nil {
		return nil, err
	}
	return c.connect(s, options...)
}

func (c Flags) connect(s settings, options ...nats.Option) (*nats.Conn, error) {
	own, err := s.options()
	if err != nil {
		return nil, err
	}
	servers, err := s["url"].servers()
	if err != nil {
		return nil, err
	}
	return network.ConnectNATS(strings.Join(servers, ","), append(append(own, c.WithEnv().privateInbox), options...)...)
}

// servers are the addresses that a setting lists.
func (s setting) servers() ([]string, error) {
	all := strings.FieldsFunc(s.value, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
	for _, server := range all {
		if err := s.server(server); err != nil {
			return nil, err
		}
	}
	if len(all) == 0 {
		if s.value != "" {
			return nil, s.wrong("names no server")
		}
		return []string{nats.DefaultURL}, nil
	}
	return all, nil
}

// notHost is what no host has in its name.
var notHost = regexp.MustCompile(`[^0-9A-Za-z._:%\[\]-]`)

// keyNotHost is a private key of NATS, or a good part of one, where a host should be. No host's old name is as long.
var keyNotHost = regexp.MustCompile(`^S[A-Z][A-Z2-7]{16,}$`)

// server refuses an address that can not be one, before anybody repeats it: the errors of others do, and would look for a host
// named as half a password.
func (s setting) server(server string) error {
	if !strings.Contains(server, "://") {
		server = "nats://" + server
	}
	u, err := url.Parse(server)
	plain := err == nil && u.Host != "" && !notHost.MatchString(u.Host) && (u.Path == "" || u.Path == "/" || strings.HasPrefix(u.Scheme, "ws"))
	switch {
	case !plain && strings.Contains(server, "$"):
		return s.wrong("has a $ in the URL of a server, as of a variable that nobody has filled in")
	case strings.ContainsAny(server, `"'`) && (err != nil || u.User == nil):
		return s.wrong("has a quote in it that is part of the value: write it without")
	case err != nil || strings.Contains(u.Path+u.RawQuery+u.Fragment, "@"):
		return s.wrong("has the URL of a server that can not be read: in its user and password all but letters and digits must be percent-encoded, / as %%2F")
	case !slices.Contains([]string{"nats", "tls", "ws", "wss", "tcp"}, u.Scheme):
		return s.wrong("has the URL of a server that begins neither with nats:// nor with tls://, ws:// or wss://")
	case !plain:
		return s.wrong("has a server whose host is none: it must be as in nats://127.0.0.1:4222, with commas between several")
	}
	if keyNotHost.MatchString(u.Hostname()) {
		return s.wrong("has a secret key where the host of a server must be")
	}
	return nil
}

// Refusable has ctx end, with that as its cause, once the server does not permit something to whom dials with the option: an
// answer will not come.
func Refusable(ctx context.Context) (context.Context, nats.Option) {
	ctx, refuse := context.WithCancelCause(ctx)
	return ctx, nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) {
		if errors.Is(err, nats.ErrPermissionViolation) {
			refuse(err)
		}
	})
}

// Failed gives what could not be done within ctx its exit code.
func Failed(ctx context.Context, doing string, err error) error {
	switch cause := context.Cause(ctx); {
	case errors.Is(cause, nats.ErrPermissionViolation):
		return cli.Exit(cli.Refused, fmt.Errorf("%s: %w", doing, cause))
	case errors.Is(cause, context.Canceled):
		return cli.Exit(cli.Interrupted, fmt.Errorf("%s: interrupted; it may be done all the same", doing))
	}
	return cli.Exit(cli.Unavailable, fmt.Errorf("%s: %w", doing, err))
}

// DialFailed gives a failure to connect its exit code.
func DialFailed(err error) error {
	if e, ok := errors.AsType[*cli.Ended](err); ok {
		return e
	}
	return cli.Exit(cli.Unavailable, fmt.Errorf("connect to NATS: %w; is it running there? Say where it is, and who you are, with --context, or with --nats, --creds and --tlsca", err))
}

// privateInbox takes the inboxes of the user that we are, if it is one that muster perms made: it may use no others. Those
// that a context names are for the context's own user.
func (c Flags) privateInbox(o *nats.Options) error {
	if c.Inbox != "" || o.InboxPrefix != "" && c.Creds == "" {
		return nil
	}
	user := o.User
	if o.UserJWT != nil {
		token, err := o.UserJWT()
		if err != nil {
			return nil //nolint:nilerr // whoever connects says what is wrong with the credentials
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
