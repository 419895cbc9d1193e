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
	"muster/internal/textfile"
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
	for _, build := range []func() (nats.Option, error){s.authOption, s.tokenOption, s.tlsOption, s.proxyOption} {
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

// authOption returns the option that identifies the user. The order of precedence is user
// (with a password, or as a token), credentials file, nkey, JWT. If the credentials come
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
	name, password := s["user"], s["password"]
	switch {
	// As in the nats CLI, NATS_USER without a password is a token.
	case name.value != "" && password.value == "" && strings.HasPrefix(name.source, "NATS_"):
		s["token"] = name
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
	return nil, nil //nolint:nilnil // no user
}

// tokenOption sends the token. As in the nats CLI, it does so in addition to a user's credentials,
// because an auth callout may need both.
func (s settings) tokenOption() (nats.Option, error) {
	if s["token"].value == "" {
		return nil, nil //nolint:nilnil // no token
	}
	secret, err := s["token"].resolve()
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
	load := s.loadCreds
	if s.path() == "" {
		token, key, err := load()
		load = func() (string, nkeys.KeyPair, error) { return token, key, err }
	}
	jwt := func() (string, error) {
		token, _, err := load()
		return token, err
	}
	sign := func(nonce []byte) ([]byte, error) {
		_, key, err := load()
		if err != nil {
			return nil, err
		}
		return key.Sign(nonce)
	}
	_, err := jwt()
	return nats.UserJWT(jwt, sign), err
}

func (s setting) loadCreds() (jwt string, key nkeys.KeyPair, err error) {
	data, err := s.readKey()
	if err != nil {
		return "", nil, err
	}
	if jwt, err = nkeys.ParseDecoratedJWT(data); err != nil || jwt == "" {
		return "", nil, s.errorf("contains no user JWT; use a credentials file written by muster perms or nsc")
	}
	if key, err = nkeys.ParseDecoratedNKey(data); err != nil {
		return "", nil, s.errorf("contains no user seed; use a credentials file written by muster perms or nsc")
	}
	return jwt, key, nil
}

// nkeyOption authenticates with the nkey seed that the setting refers to.
func (s setting) nkeyOption() (nats.Option, error) {
	data, err := s.readKey()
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

// tlsOption sets the CA certificates that verify the servers, and a client certificate if both it and
// its key are set. The client rereads the files on every reconnect.
func (s settings) tlsOption() (nats.Option, error) {
	var cert nats.TLSCertHandler
	var roots nats.RootCAsHandler
	if s["cert"].value != "" && s["key"].value != "" {
		cert = s.loadClientCert
	}
	if ca, ok := s["ca"]; ok {
		roots = ca.loadRootCAs
	}
	if cert == nil && roots == nil {
		return nil, nil //nolint:nilnil // use the system's CAs
	}
	option := nats.ClientTLSConfig(cert, roots)
	return option, option(new(nats.Options)) // applying it loads the files
}

func (s settings) loadClientCert() (pair tls.Certificate, err error) {
	cert, err := s["cert"].readPEM()
	if err != nil {
		return pair, err
	}
	key, err := s["key"].readPEM()
	if err != nil {
		return pair, err
	}
	if pair, err = tls.X509KeyPair(cert, key); err != nil {
		return pair, s["cert"].errorf("and its key are not a valid key pair: %w", err)
	}
	return pair, nil
}

func (s setting) loadRootCAs() (*x509.CertPool, error) {
	data, err := s.readPEM()
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(data) {
		return nil, s.errorf("names a file that contains no PEM certificate")
	}
	return pool, nil
}

// readPEM reads a certificate or its key. The nats CLI accepts only files for those.
func (s setting) readPEM() ([]byte, error) {
	if s.path() == "" {
		return nil, s.errorf("must name a file")
	}
	return s.readKey()
}

// readKey reads a key, credentials or a certificate, in which white space has no meaning.
func (s setting) readKey() ([]byte, error) {
	data, err := s.read()
	return textfile.TrimLines(data), err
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
