// Package dnstest provides a DNS server for tests. Start with [Start]. The server listens on one
// loopback port for UDP and TCP. Tests script its replies for each name and record type, including
// malformed replies and silence. It records the time of every query, so that tests can check query
// rates.
package dnstest

import (
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	mdns "github.com/miekg/dns"

	"muster/internal/network"
)

// Server is a scripted DNS server. It answers an unscripted question with NXDOMAIN, or with NODATA
// if the name has a script for another record type.
type Server struct {
	addr string
	udp  net.PacketConn
	tcp  net.Listener

	mu       sync.Mutex
	scripts  map[question][]Reply // remaining replies for each question
	override []Reply              // if not empty, the first element answers every query
	queries  map[question][]Query
}

type question struct {
	name  string
	qtype uint16
}

// Query is a query that the server has received.
type Query struct {
	At      time.Time
	Network string // "udp" or "tcp"
}

// Start starts a server on a free port, and stops it when the test ends.
func Start(t testing.TB) *Server {
	t.Helper()
	s := &Server{scripts: map[question][]Reply{}, queries: map[question][]Query{}}
	if err := s.listen(); err != nil {
		t.Fatalf("dnstest: %v", err)
	}
	for _, srv := range []*mdns.Server{{PacketConn: s.udp, Handler: s}, {Listener: s.tcp, Handler: s}} {
		started, ended := make(chan struct{}), make(chan error, 1)
		srv.NotifyStartedFunc = func() { close(started) }
		go func() { ended <- srv.ActivateAndServe() }()
		select {
		case <-started:
		case err := <-ended:
			t.Fatalf("dnstest: %v", err)
		}
		t.Cleanup(func() {
			if err := srv.Shutdown(); err != nil {
				t.Errorf("dnstest: stop: %v", err)
			}
			if err := <-ended; err != nil {
				t.Errorf("dnstest: serve: %v", err)
			}
		})
	}
	return s
}

// listen binds a port that is free for both UDP and TCP.
func (s *Server) listen() error {
	var err error
	for range 20 {
		if s.udp, err = network.ListenPacket("127.0.0.1:0"); err != nil {
			return err
		}
		s.addr = s.udp.LocalAddr().String()
		if s.tcp, err = network.Listen(s.addr); err == nil {
			return nil
		}
		_ = s.udp.Close() // The TCP port is in use; try another one.
	}
	return err
}

// Addr returns the server's address, "127.0.0.1:port".
func (s *Server) Addr() string { return s.addr }

// Script sets the replies for a name and a record type such as "SRV". Successive queries get the
// replies in order, and the last reply repeats forever. With no replies, Script removes the script.
func (s *Server) Script(name, qtype string, replies ...Reply) {
	s.mu.Lock()
	defer s.mu.Unlock()
	q := newQuestion(name, qtype)
	if len(replies) == 0 {
		delete(s.scripts, q)
		return
	}
	s.scripts[q] = replies
}

// Zone scripts the given records, in zone file syntax, as the answers for their names and types.
// Scripts for other names and types are unchanged.
//
//	s.Zone(
//		"_web._tcp.example.org. 5 IN SRV 0 0 80 w0.example.org.",
//		"w0.example.org. 5 IN AAAA fd00::1",
//	)
func (s *Server) Zone(records ...string) {
	sets := map[question][]string{}
	for _, r := range records {
		h := parse(r).Header()
		q := question{mdns.CanonicalName(h.Name), h.Rrtype}
		sets[q] = append(sets[q], r)
	}
	for q, set := range sets {
		s.Script(q.name, mdns.TypeToString[q.qtype], Records(set...))
	}
}

// All overrides all scripts with one reply, for example to simulate an outage. Calling All without
// arguments removes the override.
func (s *Server) All(reply ...Reply) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.override = reply
}

// Queries returns the queries received for a name and record type, oldest first.
func (s *Server) Queries(name, qtype string) []Query {
	s.mu.Lock()
	defer s.mu.Unlock()
	return append([]Query(nil), s.queries[newQuestion(name, qtype)]...)
}

// Count returns the number of queries received for a name and record type.
func (s *Server) Count(name, qtype string) int { return len(s.Queries(name, qtype)) }

// rateWindow is the window in which queries count as "within one second". Muster's DNS client waits
// at least 1.1s before it repeats a question. This server timestamps a query only when its handler
// runs, so a scheduling delay can make two queries appear closer than that, and the window is
// shorter to allow for it. TestNoQuestionGoesOutTwiceWithinASecond checks the exact limit in fake
// time.
const rateWindow = 750 * time.Millisecond

// MaxPerSecond returns the highest number of queries for a name and record type that arrived within
// one rateWindow.
func (s *Server) MaxPerSecond(name, qtype string) int { return peakRate(s.Queries(name, qtype)) }

// Busiest returns the highest [Server.MaxPerSecond] of any question, and that question.
func (s *Server) Busiest() (most int, name, qtype string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for q, all := range s.queries {
		if n := peakRate(all); n > most {
			most, name, qtype = n, q.name, mdns.TypeToString[q.qtype]
		}
	}
	return most, name, qtype
}

func peakRate(all []Query) int {
	most, first := 0, 0
	for i, q := range all {
		for q.At.Sub(all[first].At) >= rateWindow {
			first++
		}
		most = max(most, i-first+1)
	}
	return most
}

// ServeDNS implements [mdns.Handler]. Tests do not call it.
func (s *Server) ServeDNS(w mdns.ResponseWriter, m *mdns.Msg) {
	at := time.Now()
	defer func() { _ = w.Close() }() // Close a TCP connection after one query.
	if len(m.Question) != 1 {
		return
	}
	network := w.LocalAddr().Network()
	for _, packet := range s.nextReply(m, network, at).packets(m, network) {
		if _, err := w.Write(packet); err != nil {
			return // The client has disconnected.
		}
	}
}

// nextReply records a query and returns the next reply of its script.
func (s *Server) nextReply(m *mdns.Msg, network string, at time.Time) Reply {
	s.mu.Lock()
	defer s.mu.Unlock()
	q := question{mdns.CanonicalName(m.Question[0].Name), m.Question[0].Qtype}
	s.queries[q] = append(s.queries[q], Query{at, network})
	if len(s.override) > 0 {
		return s.override[0]
	}
	script, ok := s.scripts[q]
	if !ok {
		return s.unscripted(m)
	}
	if len(script) > 1 {
		s.scripts[q] = script[1:]
	}
	return script[0]
}

func (s *Server) unscripted(m *mdns.Msg) Reply {
	name := mdns.CanonicalName(m.Question[0].Name)
	for q := range s.scripts {
		if q.name == name {
			return NoData(1) // here and below, 1 is the negative TTL in seconds
		}
	}
	return NXDomain(1)
}

func newQuestion(name, qtype string) question {
	t, ok := mdns.StringToType[strings.ToUpper(qtype)]
	if !ok {
		panic("dnstest: unknown record type: " + qtype)
	}
	return question{mdns.CanonicalName(name), t}
}
