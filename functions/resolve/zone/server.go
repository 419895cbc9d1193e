package zone

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/net/netutil"

	names "muster/functions/resolve/dns"
	"muster/internal/network"
	"muster/runtime/store"
)

// This file holds the UDP and TCP listeners of the DNS server through which clients look up the
// backends of services.

const (
	maxOrigin      = 253 - 2*(maxLabel+1) // longest zone name; leaves space for a backend label and a service label
	maxConnections = 1024                 // concurrent TCP connections; further ones wait
	writeTimeout   = 2 * time.Second
)

// Origin is the name of the DNS zone, in lower case and with a trailing dot.
type Origin string

// UnmarshalText parses a zone name in any letter case, with or without the trailing dot.
func (o *Origin) UnmarshalText(text []byte) error {
	if names.CheckName(string(text)) != nil || len(text) > maxOrigin {
		return fmt.Errorf("must be a DNS name of at most %d characters, such as muster. or svc.example.org", maxOrigin)
	}
	*o = Origin(dns.CanonicalName(string(text)))
	return nil
}

// Server serves DNS on one port over UDP and TCP. It is also the Prometheus collector of its
// metrics.
type Server struct {
	prometheus.Collector
	answers map[string]prometheus.Counter // by outcome label
	origin  Origin
	udp     net.PacketConn
	tcp     net.Listener
}

// Listen binds addr for UDP and TCP. If the port is 0, it picks one that is free for both. Queries
// are not answered until [Server.Serve] is called.
func Listen(addr string, origin Origin) (*Server, error) {
	counts := prometheus.NewCounterVec(prometheus.CounterOpts{Name: "muster_dns_answers_total", Help: "DNS queries answered, by outcome."}, []string{"outcome"})
	s := &Server{Collector: counts, answers: map[string]prometheus.Counter{}, origin: origin}
	for _, outcome := range []string{"fresh", "stale", "nxdomain", "servfail", "refused"} {
		s.answers[outcome] = counts.WithLabelValues(outcome)
	}
	for try := 0; ; try++ {
		var err error
		if s.tcp, err = network.Listen(addr); err != nil {
			return nil, fmt.Errorf("listen for DNS: %w", err)
		}
		if s.udp, err = network.ListenPacket(s.Addr()); err == nil {
			return s, nil
		}
		s.tcp.Close()
		if try == 20 || !strings.HasSuffix(addr, ":0") {
			return nil, fmt.Errorf("listen for DNS: %w", err)
		}
	}
}

// Addr returns the address that the server listens on.
func (s *Server) Addr() string { return s.tcp.Addr().String() }

// Close releases the port, whether or not Serve was called. It does nothing if s is nil.
func (s *Server) Close() {
	if s != nil {
		_ = errors.Join(s.udp.Close(), s.tcp.Close())
	}
}

// Serve answers queries with the backends that source looks up. It returns after ctx is canceled
// and the queries in progress have been answered.
func (s *Server) Serve(ctx context.Context, source Source, log *slog.Logger) {
	z := &zone{origin: string(s.origin), source: source}
	var wg sync.WaitGroup
	for _, srv := range []*dns.Server{
		{PacketConn: s.udp, UDPSize: maxUDP, Handler: s.handler(z, false, log)},
		{Listener: timeoutListener{netutil.LimitListener(s.tcp, maxConnections)}, MaxTCPQueries: -1, Handler: s.handler(z, true, log)},
	} {
		srv.NotifyStartedFunc = func() {
			wg.Go(func() {
				<-ctx.Done()
				_ = srv.Shutdown() // This fails only if the server has already stopped.
			})
		}
		wg.Go(func() {
			if err := srv.ActivateAndServe(); err != nil && ctx.Err() == nil {
				log.Error("DNS server stopped unexpectedly", "cause", err)
			}
		})
	}
	wg.Wait()
}

// handler answers queries from z. tcp is true for the TCP listener. It is false for UDP, where
// replies have a lower size limit.
func (s *Server) handler(z *zone, tcp bool, log *slog.Logger) dns.HandlerFunc {
	return func(w dns.ResponseWriter, query *dns.Msg) {
		var packet []byte
		var d decision
		err := store.CatchPanic(func() (err error) {
			var m *dns.Msg
			m, d = z.reply(query, tcp, rand.Uint32(), time.Now()) // the random number rotates the backends, to spread load
			packet, err = m.Pack()
			return err
		})
		if err != nil {
			log.Error("DNS query failed", "cause", err)
			d = decision{rcode: dns.RcodeServerFailure}
			packet, _ = new(dns.Msg).SetRcode(query, d.rcode).Pack() // Cannot fail: it holds only data from the parsed query.
		}
		s.answers[d.outcome()].Inc()
		if _, err := w.Write(packet); err != nil {
			_ = w.Close()
		}
	}
}

// outcome returns the metric label for a reply.
func (d decision) outcome() string {
	switch {
	case d.stale:
		return "stale"
	case d.rcode == dns.RcodeSuccess:
		return "fresh"
	case d.rcode == dns.RcodeNameError:
		return "nxdomain"
	case d.rcode == dns.RcodeServerFailure:
		return "servfail"
	}
	return "refused"
}

// timeoutListener sets a write timeout on its connections. Without one, the DNS library would block
// forever on a client that does not read, even during shutdown.
type timeoutListener struct{ net.Listener }

type timeoutConn struct{ net.Conn }

func (l timeoutListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return timeoutConn{c}, nil
}

func (c timeoutConn) Write(b []byte) (int, error) {
	if err := c.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}
