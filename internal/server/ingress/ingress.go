// Package ingress serves custom functions over HTTP. Start with [Listen].
//
// It turns each HTTP request into one NATS request or one trigger, and stores nothing itself:
//
//   - A bearer token is the key of a NATS user. Its requests are sent on that user's own connection, so
//     NATS enforces the user's permissions and tells the function who is calling (session.go).
//   - A signed webhook delivery is published by the process's own user (webhook.go).
//   - A trigger is acknowledged before the function sees it, so its body is first checked against the
//     schemas that the registry has stored (trigger.go).
package ingress

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/prometheus/client_golang/prometheus"

	"muster/functions/secret"
	"muster/internal/custom"
	"muster/internal/exit"
	"muster/internal/fn/share"
	"muster/internal/network"
	"muster/internal/seal"
	"muster/internal/server/role"
	"muster/runtime"
)

// Time limits of one request.
const (
	headerTimeout = 5 * time.Second  // for the TLS handshake, and then for the headers
	readTimeout   = 10 * time.Second // for the headers and the body
	lookupTimeout = 2 * time.Second  // for each read of a definition, a secret or a function's share
	replyTimeout  = 5 * time.Second  // a function gives up after 4 s, and says so
	writeTimeout  = readTimeout + 3*lookupTimeout + replyTimeout + time.Second
	idleTimeout   = time.Minute // between the requests of one connection
)

const maxHeaderBytes = 16 << 10

// Config describes an ingress. Exactly one of Users and Dial must be set.
type Config struct {
	Address string
	TLS     *tls.Config  // nil for plain HTTP
	Bus     *runtime.Bus // of a process that serves the functions registry and secret
	Key     *seal.Key    // opens the values of secrets; may be nil
	Log     *slog.Logger
	Metrics prometheus.Registerer

	// Users authenticates bearer tokens.
	Users Users
	// Dial connects as the user that sends all requests of an ingress without tokens. Such an ingress
	// must listen on loopback.
	Dial func(...nats.Option) (*nats.Conn, error)
}

// Ingress is a running HTTP server.
type Ingress struct {
	URL string

	server   *http.Server
	listener *listener
	bus      *runtime.Bus
	log      *slog.Logger
	sessions *sessions    // nil without tokens
	local    *session     // nil with tokens
	meter    *share.Meter // nil with tokens, because a node meters all of its publishers

	definitions cache[*definition]
	secrets     cache[[][]byte]
	responses   *prometheus.CounterVec
}

// Listen starts an ingress. Call [Ingress.Shutdown] before c.Bus is closed.
func Listen(c Config) (_ *Ingress, err error) {
	socket, err := network.Listen(c.Address)
	if err != nil {
		return nil, fmt.Errorf("listen on --ingress: %w", err)
	}
	g := &Ingress{URL: "http://" + socket.Addr().String(), listener: &listener{Listener: socket}, bus: c.Bus, log: c.Log}
	if c.Users != nil {
		g.sessions = newSessions(c.Users)
	} else if g.local, err = newLocalSession(c.Dial); err != nil {
		return nil, errors.Join(err, socket.Close())
	} else if user, err := role.ParseInbox(g.local.nc.Opts.InboxPrefix); err == nil && user.Kind == role.Function {
		// Its requests would be applied, but no custom function may reply to it.
		g.local.nc.Close()
		return nil, errors.Join(exit.With(exit.Usage, fmt.Errorf("the user %s cannot call custom functions; name a caller or an operator with --ingress-context", user)), socket.Close())
	}
	if c.Users == nil {
		g.meter = share.NewMeter(c.Bus.Conn(), custom.IsQueue)
	}
	g.definitions.load, g.secrets.load = g.readDefinition, secret.WebhookKeys(secret.Deps{Bus: c.Bus, Key: c.Key})
	g.responses = prometheus.NewCounterVec(prometheus.CounterOpts{Name: "muster_ingress_responses_total", Help: "Responses of the HTTP ingress, by status."}, []string{"status"})
	c.Metrics.MustRegister(g.responses, prometheus.NewGaugeFunc(
		prometheus.GaugeOpts{Name: "muster_ingress_connections", Help: "Open connections to the HTTP ingress."},
		func() float64 { return float64(g.listener.open.Load()) },
	))
	g.server = &http.Server{
		Handler: http.HandlerFunc(g.serveHTTP), ConnContext: markSurplus, ConnState: g.refuseSlowHeaders,
		ReadHeaderTimeout: headerTimeout, ReadTimeout: readTimeout, WriteTimeout: writeTimeout, IdleTimeout: idleTimeout, MaxHeaderBytes: maxHeaderBytes,
		DisableGeneralOptionsHandler: true,                                                // it would let strangers keep a connection
		ErrorLog:                     slog.NewLogLogger(c.Log.Handler(), slog.LevelDebug), // anyone can cause a failed handshake
	}
	var accepted net.Listener = g.listener
	if c.TLS != nil {
		// Without HTTP/2, the limit on connections also limits the requests in progress.
		config := c.TLS.Clone()
		config.NextProtos = []string{"http/1.1"}
		g.URL, accepted = "https://"+socket.Addr().String(), tls.NewListener(accepted, config)
	}
	go func() {
		if err := g.server.Serve(accepted); !errors.Is(err, http.ErrServerClosed) {
			c.Log.Error("the ingress has stopped", "cause", err)
		}
	}()
	return g, nil
}

// Shutdown stops accepting requests, and waits until those in progress have their responses. It
// accepts a nil Ingress.
func (g *Ingress) Shutdown(ctx context.Context) (err error) {
	if g == nil {
		return nil
	}
	if err = g.server.Shutdown(ctx); err != nil {
		err = errors.Join(fmt.Errorf("stop the ingress: %w", err), g.server.Close())
	}
	if g.sessions != nil {
		g.sessions.close()
	} else {
		g.local.nc.Close()
	}
	return err
}
