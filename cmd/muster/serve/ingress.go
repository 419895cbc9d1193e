package serve

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"

	"muster/cmd/muster/cli"
	"muster/internal/server/ingress"
	"muster/wire"
)

// checkLocalIngress returns a usage error unless a process that serves the given functions, or all, can
// run an ingress without tokens at addr. addr is empty for no ingress.
func checkLocalIngress(addr cli.Address, functions []string) error {
	switch host, _ := addr.Split(); {
	case addr == "":
	case !ingress.IsLoopback(host):
		return cli.Exit(cli.Usage, errors.New("--ingress must be a loopback address, such as 127.0.0.1:8080, because this command checks no tokens; muster server does"))
	case len(functions) > 0 && !(slices.Contains(functions, wire.Registry) && slices.Contains(functions, wire.Secret)):
		return cli.Exit(cli.Usage, errors.New("--ingress needs the functions registry and secret in the same process; add them to the arguments"))
	}
	return nil
}

// ingressFlags are the flags of `muster server` for its ingress.
type ingressFlags struct {
	Ingress     cli.Address `placeholder:"ADDR" help:"Address at which to serve custom functions over HTTP, to callers with a token and to webhooks (default: disabled). It uses TLS unless it is on loopback."`
	IngressCert string      `placeholder:"FILE" help:"Certificate of the ingress, with its chain, in PEM format (default: the node's). A renewed file needs no restart."`
	IngressKey  string      `placeholder:"FILE" help:"Private key of --ingress-cert."`
	IngressTLS  bool        `name:"ingress-tls" help:"Use TLS on loopback too, with the node's certificate."`
}

// certificate checks the flags, and loads the user's certificate. It returns nil if there is none.
func (f ingressFlags) certificate(log *slog.Logger) (*tls.Config, error) {
	switch {
	case f.Ingress == "" && f != ingressFlags{}:
		return nil, errors.New("--ingress-cert, --ingress-key and --ingress-tls need --ingress")
	case (f.IngressCert == "") != (f.IngressKey == ""):
		return nil, errors.New("give both --ingress-cert and --ingress-key, or neither")
	case f.IngressCert == "":
		return nil, nil //nolint:nilnil // see above
	}
	config, err := ingress.LoadTLS(f.IngressCert, f.IngressKey, log)
	if err != nil {
		return nil, fmt.Errorf("--ingress-cert and --ingress-key: %w", err)
	}
	return config, nil
}

// chooseTLS returns the user's configuration, which may be nil, the node's, or nil for plain HTTP.
func (f ingressFlags) chooseTLS(user, node *tls.Config) *tls.Config {
	if host, _ := f.Ingress.Split(); user != nil || ingress.IsLoopback(host) && !f.IngressTLS {
		return user
	}
	return node
}

// startIngress starts an ingress that [process.stop] stops, and prints its URL to out. It does nothing if
// c has no address.
func (p *process) startIngress(c ingress.Config, out io.Writer) (err error) {
	if c.Address == "" {
		return nil
	}
	c.Bus, c.Log, c.Metrics = p.bus, p.log, p.metrics
	if p.ingress, err = ingress.Listen(c); err == nil {
		fmt.Fprintf(out, "ingress=%s\n", p.ingress.URL)
	}
	return err
}
