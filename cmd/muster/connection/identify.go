package connection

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

// options are what the client makes of the settings but for where the servers are. Whatever can not be used is an error now: the client would find
// out when it connects, and tell in words of its own.
func (s settings) options() ([]nats.Option, error) {
	var all []nats.Option
	for _, part := range []func() (nats.Option, error){s.user, s.certificate, s.authority, s.proxy} {
		o, err := part()
		if err != nil {
			return nil, err
		}
		if o != nil {
			all = append(all, o)
		}
	}
	if o, ok := s["inbox_prefix"]; ok {
		if strings.ContainsAny(o.value, "*> \t\r\n") || strings.HasSuffix(o.value, ".") {
			return nil, o.wrong("is no beginning of a subject")
		}
		all = append(all, nats.CustomInboxPrefix(o.value))
	}
	if s["tls_first"].value == "true" {
		all = append(all, nats.TLSHandshakeFirst())
	}
	return all, nil
}

// user says who we are.
func (s settings) user() (nats.Option, error) {
	o, creds := s["creds"]
	if nsc, ok := s["nsc"]; ok && !creds {
		p, err := nsc.nsc()
		if err != nil {
			return nil, err
		}
		if s["url"].value == "" && len(p.Operator.Service) > 0 {
			s["url"] = setting{strings.Join(p.Operator.Service, ","), nsc.from}
		}
		o, creds = setting{p.Creds, nsc.from}, true
	}
	name, password, token := s["user"], s["password"], s["token"]
	switch {
	case name.value != "" && password.value == "" && strings.HasPrefix(name.from, "NATS_"): // as the nats tool takes it
		token = name
	case name.value != "":
		secret, err := password.text()
		return nats.UserInfo(name.value, secret), err
	case creds:
		return o.credentials()
	case s["nkey"].value != "":
		return s["nkey"].nkey()
	case s["user_jwt"].value != "":
		return s.jwt()
	}
	if token.value == "" {
		return nil, nil //nolint:nilnil // nobody
	}
	secret, err := token.text()
	return nats.Token(secret), err
}

// text is a secret that is given itself, or by where it is. What ends a file is no part of it.
func (s setting) text() (string, error) {
	if !s.refers() {
		return s.value, nil
	}
	data, err := s.read()
	return strings.TrimRight(string(data), "\r\n"), err
}

// credentials are a user's token and key in one file. A file is read again at each connect, since it may have been renewed.
func (s setting) credentials() (nats.Option, error) {
	data, err := s.read()
	if err != nil {
		return nil, err
	}
	token, err := nkeys.ParseDecoratedJWT(data)
	if err != nil || token == "" {
		return nil, s.wrong("holds no user's token: it must be a file of credentials, as muster perms and nsc write them")
	}
	key, err := nkeys.ParseDecoratedNKey(data)
	if err != nil {
		return nil, s.wrong("holds no user's key: it must be a file of credentials, as muster perms and nsc write them")
	}
	if path := s.path(); path != "" {
		return nats.UserCredentials(path), nil
	}
	return nats.UserJWT(func() (string, error) { return token, nil }, key.Sign), nil
}

func (s setting) nkey() (nats.Option, error) {
	data, err := s.read()
	if err != nil {
		return nil, err
	}
	key, err := nkeys.ParseDecoratedNKey(data)
	if err != nil {
		return nil, s.wrong("holds no user's seed")
	}
	public, err := key.PublicKey()
	if err != nil {
		return nil, s.wrong("holds no user's seed")
	}
	return nats.Nkey(public, key.Sign), nil
}

// jwt is a user's token and seed, each by itself. A server may take the token of a bearer without one.
func (s settings) jwt() (nats.Option, error) {
	token, err := s["user_jwt"].text()
	if err != nil {
		return nil, err
	}
	sign := func([]byte) ([]byte, error) { return nil, nil }
	if o, ok := s["user_seed"]; ok {
		seed, err := o.text()
		if err != nil {
			return nil, err
		}
		key, err := nkeys.FromSeed([]byte(strings.TrimSpace(seed)))
		if err != nil {
			return nil, o.wrong("is no user's seed")
		}
		sign = key.Sign
	}
	return nats.UserJWT(func() (string, error) { return token, nil }, sign), nil
}

// certificate is ours, for servers that ask for one.
func (s settings) certificate() (nats.Option, error) {
	cert, key := s["cert"], s["key"]
	if cert.value == "" || key.value == "" {
		return nil, nil //nolint:nilnil // none
	}
	for _, o := range []setting{cert, key} {
		if o.path() == "" {
			return nil, o.wrong("must name a file")
		}
		if _, err := o.read(); err != nil {
			return nil, err
		}
	}
	if _, err := tls.LoadX509KeyPair(cert.path(), key.path()); err != nil {
		return nil, cert.wrong("and its key can not be used: %w", bare(err))
	}
	return nats.ClientCert(cert.path(), key.path()), nil
}

// authority is whom we believe that a server is the right one.
func (s settings) authority() (nats.Option, error) {
	o, ok := s["ca"]
	if !ok {
		return nil, nil //nolint:nilnil // the system's
	}
	if o.path() == "" {
		return nil, o.wrong("must name a file")
	}
	data, err := o.read()
	if err != nil {
		return nil, err
	}
	if !x509.NewCertPool().AppendCertsFromPEM(data) {
		return nil, o.wrong("names a file without a certificate")
	}
	return nats.RootCAs(o.path()), nil
}

// direct dials the proxy itself.
type direct struct{}

func (direct) Dial(protocol, address string) (net.Conn, error) {
	return network.Dial(context.Background(), protocol, address)
}

// socks dials through a proxy.
type socks struct{ proxy.Dialer }

func (s socks) Dial(protocol, address string) (net.Conn, error) {
	return s.Dialer.Dial(protocol, address)
}

func (s settings) proxy() (nats.Option, error) {
	o, ok := s["socks_proxy"]
	if !ok {
		return nil, nil //nolint:nilnil // none
	}
	u, err := url.Parse(o.value)
	if err != nil || u.Host == "" {
		return nil, o.wrong("is no URL of a proxy, as in socks5://127.0.0.1:1080")
	}
	d, err := proxy.FromURL(u, direct{})
	if err != nil {
		return nil, o.wrong("is no proxy that there is: it must be socks5://")
	}
	return nats.SetCustomDialer(socks{d}), nil
}
