package dns

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	mdns "github.com/miekg/dns"
)

// fakeDNS simulates DNS servers without a network, so that tests can run in fake time. serve
// returns nil to simulate a timeout.
type fakeDNS struct {
	serve func(server, network string, query *mdns.Msg) *mdns.Msg

	mu      sync.Mutex
	queries []loggedQuery
}

type loggedQuery struct {
	key             key
	server, network string
	at              time.Time
}

func (f *fakeDNS) exchange(ctx context.Context, network, server string, packet []byte, accept func([]byte) bool) (time.Time, error) {
	query := new(mdns.Msg)
	if err := query.Unpack(packet); err != nil {
		return time.Time{}, err
	}
	q := query.Question[0]
	sent := time.Now()
	f.mu.Lock()
	f.queries = append(f.queries, loggedQuery{key{q.Name, q.Qtype}, server, network, sent})
	f.mu.Unlock()
	m := f.serve(server, network, query)
	if m == nil {
		<-ctx.Done()
		return sent, ctx.Err()
	}
	time.Sleep(time.Millisecond) // round-trip time
	p, err := m.Pack()
	if err != nil {
		return sent, err
	}
	accept(p)
	return sent, nil
}

// queryLog formats the queries of one type as "server network ms", with ms counted from start.
func (f *fakeDNS) queryLog(start time.Time, qtype uint16) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	var all []string
	for _, s := range f.queries {
		if s.key.qtype == qtype {
			all = append(all, fmt.Sprintf("%s %s %d", s.server, s.network, s.at.Sub(start).Milliseconds()))
		}
	}
	return strings.Join(all, ", ")
}

func newFake(serve func(server, network string, query *mdns.Msg) *mdns.Msg) (*Client, *fakeDNS) {
	f := &fakeDNS{serve: serve}
	c := New(Config{})
	c.exchange = f.exchange
	return c, f
}

// zone replies like a recursive server that has exactly the given records.
func zone(query *mdns.Msg, records ...string) *mdns.Msg {
	m := new(mdns.Msg)
	m.SetReply(query)
	m.RecursionAvailable = true
	for _, r := range records {
		rr, err := mdns.NewRR(r)
		if err != nil {
			panic(err)
		}
		if rr.Header().Name == query.Question[0].Name && rr.Header().Rrtype == query.Question[0].Qtype {
			m.Answer = append(m.Answer, rr)
		}
	}
	return m
}

func fail(query *mdns.Msg, code int) *mdns.Msg {
	m := new(mdns.Msg)
	return m.SetRcode(query, code)
}

// sharedTargetZone serves the SRV names a.x and b.x, which both point to the target t.x.
func sharedTargetZone(query *mdns.Msg) *mdns.Msg {
	return zone(query, "a.x. 3 IN SRV 0 0 80 t.x.", "b.x. 3 IN SRV 0 0 80 t.x.", "t.x. 3 IN A 192.0.2.1")
}
