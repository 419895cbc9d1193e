// Package dial works out which NATS servers to connect to and how to authenticate, for the muster
// command, package client and custom functions. Like the nats CLI, it reads flags, environment
// variables and NATS contexts. Start with [Flags.Dial].
//
// Any setting may contain a secret, even by mistake. Errors therefore name the flag, variable or
// context field that a setting came from, and do not print its value.
package dial

import (
	"cmp"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/nats-io/nats.go"

	"muster/internal/network"
)

// Flags holds the values of --nats, --creds, --context, --tlsca and --inbox-prefix.
type Flags struct {
	NATS, Creds, Context, TLSCA, Inbox string
}

// SettingError reports an invalid setting, such as a missing NATS context or file.
type SettingError struct{ error }

// Unwrap returns the underlying error.
func (e SettingError) Unwrap() error { return e.error }

// DefaultInbox returns the inbox prefix for a user if no setting gives one, or "" for NATS's default.
type DefaultInbox func(*nats.Options) string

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
// NATS context. It rejects a context that sets a JetStream domain or API prefix, which Muster does
// not support.
func (c Flags) Dial(inbox DefaultInbox, options ...nats.Option) (*nats.Conn, error) {
	s, err := c.settings()
	if err == nil {
		err = s.reject("connect directly to the servers that host Muster's JetStream", "jetstream_domain", "jetstream_api_prefix", "jetstream_event_prefix")
	}
	if err != nil {
		return nil, err
	}
	return s.connect(c.withInbox(inbox, options))
}

// DialToAsk is like Dial, for callers that never use JetStream directly. It ignores a NATS context's
// JetStream settings instead of rejecting them.
func (c Flags) DialToAsk(inbox DefaultInbox, options ...nats.Option) (*nats.Conn, error) {
	s, err := c.settings()
	if err != nil {
		return nil, err
	}
	return s.connect(c.withInbox(inbox, options))
}

// Context connects with the settings of a NATS context alone, and ignores its JetStream settings. If
// context is "", it uses $NATS_CONTEXT, and then the selected context.
func Context(context string, options ...nats.Option) (*nats.Conn, error) {
	s, name := settings{}, setting{context, "the argument"}
	if context == "" {
		name = setting{os.Getenv("NATS_CONTEXT"), "NATS_CONTEXT"}
	}
	if err := s.loadContext(name); err != nil {
		return nil, err
	}
	return s.connect(options)
}

// withInbox returns options, preceded by one that sets the default inbox prefix.
func (c Flags) withInbox(inbox DefaultInbox, options []nats.Option) []nats.Option {
	c = c.WithEnv()
	// A NATS context's prefix belongs to its user, so it does not apply if --creds replaces that user.
	setInbox := func(o *nats.Options) error {
		if c.Inbox == "" && (o.InboxPrefix == "" || c.Creds != "") {
			o.InboxPrefix = cmp.Or(inbox(o), o.InboxPrefix)
		}
		return nil
	}
	return append([]nats.Option{setInbox}, options...)
}

func (s settings) connect(options []nats.Option) (*nats.Conn, error) {
	if err := s.reject("set cert and key to the certificate's files", "windows_cert_store"); err != nil {
		return nil, err
	}
	base, err := s.options()
	if err != nil {
		return nil, err
	}
	servers, err := s["url"].servers()
	if err != nil {
		return nil, err
	}
	return network.ConnectNATS(strings.Join(servers, ","), append(base, options...)...)
}

// Secret returns the contents of the user's credentials or nkey file. It returns nil if there is
// none, or if reading it would run the nsc program.
func (c Flags) Secret() []byte {
	s, err := c.settings()
	secret := cmp.Or(s["creds"], s["nkey"])
	if err != nil || secret.value == "" || strings.HasPrefix(secret.value, "nsc:") {
		return nil
	}
	data, _ := secret.read() // nil on error
	return data
}

// Dirs returns the nats CLI's context directory, followed by the directories of the credentials,
// nkey and context files in use.
func (c Flags) Dirs() (all []string) {
	all = append(all, filepath.Join(cmp.Or(os.Getenv("XDG_CONFIG_HOME"), filepath.Join(homeDir(), ".config")), "nats", "context"))
	s, _ := c.settings() // invalid settings can be ignored here, because Dial fails on them
	for _, file := range []string{s["creds"].path(), s["nkey"].path(), c.WithEnv().Context} {
		if info, err := os.Stat(file); err == nil && !info.IsDir() {
			all = append(all, filepath.Dir(file))
		}
	}
	return slices.Compact(all)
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
