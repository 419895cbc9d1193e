package natstest

import (
	"maps"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"muster/internal/network"
)

// Proxy is a TCP proxy in front of a NATS server that lets a test inject network faults: it can cut
// connections, delay messages and drop messages. It forwards whole NATS protocol messages, so it
// never drops part of a message. It does not support TLS.
//
// If the server is a cluster member, clients discover the members' direct addresses and bypass the
// proxy after [Proxy.Cut], unless they use nats.IgnoreDiscoveredServers.
type Proxy struct {
	t      testing.TB
	target string // the server's host:port
	addr   string // the proxy's host:port
	url    string

	blackhole    toggle
	dropToClient toggle
	holdFilter   atomic.Pointer[func([]byte) bool] // set by HoldToClient; nil holds nothing

	mu         sync.Mutex
	listener   net.Listener // nil between Cut and Heal
	conns      map[*proxyConn]bool
	isShutDown bool         // the test has ended, so Heal does nothing
	clientHook func([]byte) // set by OnClientBytes

	hookCallMu sync.Mutex     // serializes calls of clientHook
	running    sync.WaitGroup // the accept loop and one goroutine per connection
}

// StartProxy starts a proxy in front of the server at targetURL, which must be a single
// nats://host:port URL; the scheme may be omitted. The proxy is shut down when the test ends.
func StartProxy(t testing.TB, targetURL string) *Proxy {
	t.Helper()
	if !strings.Contains(targetURL, "://") {
		targetURL = "nats://" + targetURL
	}
	u, err := url.Parse(targetURL)
	if err != nil || u.Scheme != "nats" || u.Port() == "" {
		t.Fatalf("natstest: the proxy target must be a single nats://host:port URL, got %q", targetURL)
	}
	port := reservePort(t)
	inheritClusterSize(port, targetURL) // the test helpers look up a cluster's size by port
	p := &Proxy{t: t, target: u.Host, addr: address(port), conns: map[*proxyConn]bool{}}
	u.Host = p.addr
	p.url = u.String()
	t.Cleanup(func() {
		p.shutdown()
		releasePort(port)
	})
	p.Heal()
	return p
}

// URL returns the URL at which clients reach the proxy. It includes the target URL's credentials.
func (p *Proxy) URL() string { return p.url }

// Cut closes all connections and rejects new ones until [Proxy.Heal], as if the server were down.
// Messages already forwarded to the server are unaffected. Messages that the proxy is still holding
// are lost.
func (p *Proxy) Cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.listener != nil {
		p.listener.Close()
		p.listener = nil
	}
	for conn := range p.conns {
		conn.close()
	}
}

// Heal makes the proxy accept connections again after [Proxy.Cut].
func (p *Proxy) Heal() {
	p.t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.listener != nil || p.isShutDown {
		return
	}
	listener, err := listen(p.addr)
	if err != nil {
		p.t.Errorf("natstest: open the proxy's listener: %v", err)
		return
	}
	p.listener = listener
	p.running.Add(1)
	go p.acceptLoop(listener)
}

// Blackhole(true) pauses forwarding in both directions. Connections stay open and new connections
// are accepted, but neither side receives messages or errors. A message that is being forwarded
// during the call may still arrive.
//
// Blackhole(false) delivers all delayed messages in order, including those from clients that have
// since timed out or disconnected.
//
// Inside [FakeTime], the proxy closes new connections immediately while Blackhole or
// [Proxy.DropToClient] is on.
func (p *Proxy) Blackhole(on bool) { p.blackhole.set(on) }

// DropToClient(true) discards the messages that the server sends from then on, while client
// messages still reach the server. A message that is being forwarded during the call may still
// arrive. If the server closes a connection, the client does not notice until dropping is turned
// off.
//
// After DropToClient(false), the connections work again. The discarded messages stay lost, except
// for PONGs, which are resent.
func (p *Proxy) DropToClient(on bool) { p.dropToClient.set(on) }

// OnClientBytes sets a hook that is called with each client protocol message, such as "PUB subject
// size\r\npayload\r\n", after the message has been forwarded to the server. A nil f removes the
// hook. Calls are serialized, and f may retain the slice.
//
// While f runs, no server message is forwarded to that client. If f calls [Proxy.DropToClient],
// [Proxy.Blackhole] or [Proxy.Cut], the fault is therefore guaranteed to begin after the request
// was sent to the server and before the client receives the reply. Stopping the server in f does
// not discard a reply that the server has already sent; call DropToClient first.
//
// f may call any method of p, but must not wait for a client that is connected through p.
func (p *Proxy) OnClientBytes(f func(b []byte)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.clientHook = f
}

// HoldToClient withholds each server protocol message, such as "MSG subject sid reply
// size\r\npayload\r\n", for which match returns true. Other messages are forwarded and overtake the
// withheld messages. match may be called concurrently.
//
// Calling HoldToClient again replaces the filter and delivers the withheld messages that the new
// filter does not match. A nil match delivers all of them. [Proxy.Cut] discards withheld messages.
func (p *Proxy) HoldToClient(match func(b []byte) bool) {
	if match == nil {
		match = func([]byte) bool { return false }
	}
	p.holdFilter.Store(&match)
	p.mu.Lock()
	conns := slices.Collect(maps.Keys(p.conns))
	p.mu.Unlock()
	for _, conn := range conns {
		conn.releaseHeld(match)
	}
}

func (p *Proxy) currentHook() func([]byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.clientHook
}

func (p *Proxy) acceptLoop(listener net.Listener) {
	defer p.running.Done()
	for {
		client, err := listener.Accept()
		if err != nil {
			return // Cut has closed the listener
		}
		p.addConn(listener, client)
	}
}

// addConn starts forwarding for a new client, unless Cut has closed the listener that accepted it.
func (p *Proxy) addConn(listener net.Listener, client net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	// Under FakeTime (network.Replaced), reject a client whose handshake would get no reply.
	// nats.go holds a mutex until the handshake times out. Another goroutine that waits for that
	// mutex would keep the fake clock from advancing, so the timeout would never fire.
	wouldBlockClock := network.Replaced() && (p.blackhole.isOn() || p.dropToClient.isOn())
	if p.listener != listener || wouldBlockClock {
		client.Close()
		return
	}
	conn := &proxyConn{proxy: p, client: client, closed: make(chan struct{})}
	p.conns[conn] = true
	p.running.Go(func() {
		defer p.removeConn(conn)
		conn.run()
	})
}

func (p *Proxy) removeConn(conn *proxyConn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.conns, conn)
	conn.close()
}

// shutdown cuts the proxy permanently and waits for its goroutines to exit.
func (p *Proxy) shutdown() {
	p.mu.Lock()
	p.isShutDown = true
	p.mu.Unlock()
	p.Cut()
	p.running.Wait()
}
