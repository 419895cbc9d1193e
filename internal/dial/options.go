package dial

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/url"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"
	"golang.org/x/net/proxy"

	"muster/internal/network"
)

// This file converts settings into NATS client options: authentication, TLS and the SOCKS proxy.
// Settings are keyed by the field names of a nats CLI context. Each has a value and a source, which
// names the flag, environment variable or context field that supplied the value. setting.errorf
// puts the source in front of its message. A value may be a file's path or a reference such as
// env://NAME; setting.read returns the content of either.

// options returns the client options for all settings except the server URLs. It validates each
// setting here, because the client would fail only when connecting, with an error that does not
// name the setting. The methods in the list below return a nil option if their settings are absent.
func (s settings) options() ([]nats.Option, error) {
	var all []nats.Option
	for _, build := range []func() (nats.Option, error){s.authOption, s.clientCertOption, s.rootCAOption, s.proxyOption} {
		option, err := build()
		if err != nil {
			return nil, err
		}
		if option != nil {
			all = append(all, option)
		}
	}
	if field, ok := s["inbox_prefix"]; ok {
		if strings.ContainsAny(field.value, "*> \t\r\n") || strings.HasSuffix(field.value, ".") {
			return nil, field.errorf("is not a valid subject prefix")
		}
		all = append(all, nats.CustomInboxPrefix(field.value))
	}
	if s["tls_first"].value == "true" {
		all = append(all, nats.TLSHandshakeFirst())
	}
	return all, nil
}

// authOption returns the option that authenticates the connection. The order of precedence is user
// (with a password, or as a token), credentials file, nkey, JWT, token. If the credentials come
// from the nsc tool and no server is set, authOption also sets s["url"] to the servers in the nsc
// profile.
func (s settings) authOption() (nats.Option, error) {
	creds, hasCreds := s["creds"]
	if nsc, ok := s["nsc"]; ok && !hasCreds {
		p, err := nsc.loadNSCProfile()
		if err != nil {
			return nil, err
		}
		if s["url"].value == "" && len(p.Operator.Service) > 0 {
			s["url"] = setting{strings.Join(p.Operator.Service, ","), nsc.source}
		}
		creds, hasCreds = setting{p.Creds, nsc.source}, true
	}
	name, password, token := s["user"], s["password"], s["token"]
	switch {
	// As in the nats CLI, NATS_USER without a password is a token.
	case name.value != "" && password.value == "" && strings.HasPrefix(name.source, "NATS_"):
		token = name
	case name.value != "":
		secret, err := password.resolve()
		return nats.UserInfo(name.value, secret), err
	case hasCreds:
		return creds.credsOption()
	case s["nkey"].value != "":
		return s["nkey"].nkeyOption()
	case s["user_jwt"].value != "":
		return s.jwtOption()
	}
	if token.value == "" {
		return nil, nil //nolint:nilnil // connect anonymously
	}
	secret, err := token.resolve()
	return nats.Token(secret), err
}

// resolve returns the setting's literal value or, if the value is a reference, the content that it
// refers to, without trailing newlines.
func (s setting) resolve() (string, error) {
	if !s.isReference() {
		return s.value, nil
	}
	data, err := s.read()
	return strings.TrimRight(string(data), "\r\n"), err
}

// credsOption authenticates with credentials in the .creds format, which holds a user's JWT and
// seed. If the credentials are in a file, the client rereads the file on every reconnect and so
// picks up renewed ones.
func (s setting) credsOption() (nats.Option, error) {
	data, err := s.read()
	if err != nil {
		return nil, err
	}
	token, err := nkeys.ParseDecoratedJWT(data)
	if err != nil || token == "" {
		return nil, s.errorf("contains no user JWT; use a credentials file written by muster perms or nsc")
	}
	key, err := nkeys.ParseDecoratedNKey(data)
	if err != nil {
		return nil, s.errorf("contains no user seed; use a credentials file written by muster perms or nsc")
	}
	if path := s.path(); path != "" {
		return nats.UserCredentials(path), nil
	}
	return nats.UserJWT(func() (string, error) { return token, nil }, key.Sign), nil
}

// nkeyOption authenticates with the nkey seed that the setting refers to.
func (s setting) nkeyOption() (nats.Option, error) {
	data, err := s.read()
	if err != nil {
		return nil, err
	}
	key, err := nkeys.ParseDecoratedNKey(data)
	if err != nil {
		return nil, s.errorf("contains no valid user seed")
	}
	public, err := key.PublicKey()
	if err != nil {
		return nil, s.errorf("contains no valid user seed")
	}
	return nats.Nkey(public, key.Sign), nil
}

// jwtOption authenticates with a JWT and a seed that are given as separate settings. The seed is
// optional, because a server accepts a bearer JWT without a signature.
func (s settings) jwtOption() (nats.Option, error) {
	token, err := s["user_jwt"].resolve()
	if err != nil {
		return nil, err
	}
	sign := func([]byte) ([]byte, error) { return nil, nil }
	if field, ok := s["user_seed"]; ok {
		seed, err := field.resolve()
		if err != nil {
			return nil, err
		}
		key, err := nkeys.FromSeed([]byte(strings.TrimSpace(seed)))
		if err != nil {
			return nil, field.errorf("is not a valid user seed")
		}
		sign = key.Sign
	}
	return nats.UserJWT(func() (string, error) { return token, nil }, sign), nil
}

// clientCertOption presents a TLS client certificate. It returns a nil option unless both the
// certificate and its key are set.
func (s settings) clientCertOption() (nats.Option, error) {
	cert, key := s["cert"], s["key"]
	if cert.value == "" || key.value == "" {
		return nil, nil //nolint:nilnil // no client certificate
	}
	for _, field := range []setting{cert, key} {
		if field.path() == "" {
			return nil, field.errorf("must name a file")
		}
		if _, err := field.read(); err != nil {
			return nil, err
		}
	}
	if _, err := tls.LoadX509KeyPair(cert.path(), key.path()); err != nil {
		// Keep the path out of the error, in case the user passed a secret in its place.
		return nil, cert.errorf("and its key are not a valid key pair: %w", withoutPath(err))
	}
	return nats.ClientCert(cert.path(), key.path()), nil
}

// rootCAOption sets the CA certificates that verify the servers.
func (s settings) rootCAOption() (nats.Option, error) {
	field, ok := s["ca"]
	if !ok {
		return nil, nil //nolint:nilnil // use the system's CAs
	}
	if field.path() == "" {
		return nil, field.errorf("must name a file")
	}
	data, err := field.read()
	if err != nil {
		return nil, err
	}
	if !x509.NewCertPool().AppendCertsFromPEM(data) {
		return nil, field.errorf("names a file that contains no PEM certificate")
	}
	return nats.RootCAs(field.path()), nil
}

// directDialer opens the connection to the SOCKS proxy. It uses package network, which tests can
// replace with an in-memory network.
type directDialer struct{}

func (directDialer) Dial(protocol, address string) (net.Conn, error) {
	return network.Dial(context.Background(), protocol, address)
}

// proxyOption routes the connection through a SOCKS5 proxy.
func (s settings) proxyOption() (nats.Option, error) {
	field, ok := s["socks_proxy"]
	if !ok {
		return nil, nil //nolint:nilnil // no proxy
	}
	u, err := url.Parse(field.value)
	if err != nil || u.Host == "" {
		return nil, field.errorf("is not a proxy URL such as socks5://127.0.0.1:1080")
	}
	d, err := proxy.FromURL(u, directDialer{})
	if err != nil {
		return nil, field.errorf("has an unsupported proxy scheme; use socks5://")
	}
	return nats.SetCustomDialer(d), nil
}
