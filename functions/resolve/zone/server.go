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

const (
	maxOrigin      = 253 - 2*(maxLabel+1) // a backend and a service have room before it
	maxConnections = 1024                 // over TCP; further ones wait
	writeWithin    = 2 * time.Second
)

// Origin is the name of a zone, in lower case and with the last dot.
type Origin string

// UnmarshalText reads one as people write it.
func (o *Origin) UnmarshalText(text []byte) error {
	if names.CheckName(string(text)) != nil || len(text) > maxOrigin {
		return fmt.Errorf("must be a DNS name of at most %d characters, as muster. or svc.example.org", maxOrigin)
	}
	*o = Origin(dns.CanonicalName(string(text)))
	return nil
}

// Server has one port over UDP and TCP. It is a collector of its metrics.
type Server struct {
	prometheus.Collector
	answers map[string]prometheus.Counter
	origin  Origin
	udp     net.PacketConn
	tcp     net.Listener
}

// Listen takes the port of an address, or for 0 one that is free. Queries wait until [Server.Serve].
func Listen(addr string, origin Origin) (*Server, error) {
	counts := prometheus.NewCounterVec(prometheus.CounterOpts{Name: "muster_dns_answers_total", Help: "DNS queries, by how they were answered."}, []string{"outcome"})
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

// Addr is where it listens.
func (s *Server) Addr() string { return s.tcp.Addr().String() }

// Close frees the port, also of one that never served. The server may be nil.
func (s *Server) Close() {
	if s != nil {
		_ = errors.Join(s.udp.Close(), s.tcp.Close())
	}
}

// Serve answers from a source until ctx ends and what was taken is answered.
func (s *Server) Serve(ctx context.Context, source Source, log *slog.Logger) {
	z := &zone{origin: string(s.origin), source: source}
	var wg sync.WaitGroup
	for _, srv := range []*dns.Server{
		{PacketConn: s.udp, UDPSize: maxUDP, Handler: s.handler(z, false, log)},
		{Listener: impatient{netutil.LimitListener(s.tcp, maxConnections)}, MaxTCPQueries: -1, Handler: s.handler(z, true, log)},
	} {
		srv.NotifyStartedFunc = func() {
			wg.Go(func() {
				<-ctx.Done()
				_ = srv.Shutdown() // it fails when it has ended by itself
			})
		}
		wg.Go(func() {
			if err := srv.ActivateAndServe(); err != nil && ctx.Err() == nil {
				log.Error("DNS is no longer answered", "cause", err)
			}
		})
	}
	wg.Wait()
}

func (s *Server) handler(z *zone, tcp bool, log *slog.Logger) dns.HandlerFunc {
	return func(w dns.ResponseWriter, query *dns.Msg) {
		var packet []byte
		var v verdict
		err := store.Try(func() (err error) {
			var m *dns.Msg
			m, v = z.reply(query, tcp, rand.Uint32(), time.Now())
			packet, err = m.Pack()
			return err
		})
		if err != nil {
			log.Error("DNS query failed", "cause", err)
			v = verdict{rcode: dns.RcodeServerFailure}
			packet, _ = new(dns.Msg).SetRcode(query, v.rcode).Pack() // of what was unpacked
		}
		s.answers[v.outcome()].Inc()
		if _, err := w.Write(packet); err != nil {
			_ = w.Close()
		}
	}
}

func (v verdict) outcome() string {
	switch {
	case v.stale:
		return "stale"
	case v.rcode == dns.RcodeSuccess:
		return "fresh"
	case v.rcode == dns.RcodeNameError:
		return "nxdomain"
	case v.rcode == dns.RcodeServerFailure:
		return "servfail"
	}
	return "refused"
}

// impatient gives up clients that do not read: the library would wait for them for ever, also when it is to stop.
type impatient struct{ net.Listener }

type impatientConn struct{ net.Conn }

func (l impatient) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return impatientConn{c}, nil
}

func (c impatientConn) Write(b []byte) (int, error) {
	if err := c.SetWriteDeadline(time.Now().Add(writeWithin)); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}
