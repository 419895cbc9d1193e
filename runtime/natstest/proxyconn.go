package natstest

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"net"
	"strconv"
	"sync"
	"time"

	"muster/internal/network"
)

// proxyConn is one client's connection through a [Proxy]. One goroutine per direction forwards
// whole protocol messages and applies the faults that the test has turned on. The two goroutines
// exit independently, so data that one side sent before closing its connection is still delivered.
type proxyConn struct {
	proxy  *Proxy
	client net.Conn
	closed chan struct{} // closed by the close method

	// hookMu is held while a client message is forwarded and passed to the hook set by
	// [Proxy.OnClientBytes]. forwardToClient acquires hookMu before it checks for faults, so a
	// fault that the hook turns on always applies to the server's reply to that message.
	hookMu sync.Mutex

	writeMu  sync.Mutex // serializes writes to the client and guards heldMsgs
	heldMsgs [][]byte   // server messages withheld by [Proxy.HoldToClient]

	mu       sync.Mutex // guards server and isClosed
	server   net.Conn   // nil until dialed
	isClosed bool

	droppedPongs int // PONGs dropped and not yet resent; used only by forwardToClient
}

// drainTimeout is how long the server has to read the rest of a closed connection.
const drainTimeout = time.Second

// close closes the client connection, and half-closes the server connection. A server that fails to
// write would discard the messages that it has not read yet. close does not wait for the goroutines
// to exit.
func (c *proxyConn) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isClosed {
		return
	}
	c.isClosed = true
	close(c.closed)
	c.client.Close()
	if c.server != nil {
		closeWrite(c.server)
		_ = c.server.SetDeadline(time.Now().Add(drainTimeout)) // fails only if the connection is already closed
	}
}

// run dials the server and forwards messages until both directions have ended.
func (c *proxyConn) run() {
	server, err := network.Dial(context.Background(), "tcp", c.proxy.target)
	if err != nil {
		return // the server is down; the caller closes the client connection
	}
	defer server.Close()
	c.mu.Lock()
	if c.isClosed {
		c.mu.Unlock()
		return
	}
	c.server = server
	c.mu.Unlock()

	var wg sync.WaitGroup
	wg.Go(func() { c.copyToServer(server) })
	wg.Go(func() { c.copyToClient(server) })
	wg.Wait()
	c.close()
	_, _ = io.Copy(io.Discard, server) // ends when the server closes the connection, or after drainTimeout
}

// copyToServer forwards the client's messages, pausing while [Proxy.Blackhole] is on.
func (c *proxyConn) copyToServer(server net.Conn) {
	defer closeWrite(server)
	r := bufio.NewReaderSize(c.client, 64<<10)
	for {
		msg, err := readMessage(r)
		if !c.proxy.blackhole.waitOff(c.closed) || !c.forwardToServer(server, msg) || err != nil {
			return
		}
	}
}

// forwardToServer writes msg to the server and then calls the hook, if one is set. It reports
// whether the write succeeded.
func (c *proxyConn) forwardToServer(server net.Conn, msg []byte) bool {
	hook := c.proxy.currentHook()
	if hook == nil {
		_, err := server.Write(msg)
		return err == nil
	}
	c.hookMu.Lock()
	defer c.hookMu.Unlock()
	if _, err := server.Write(msg); err != nil {
		return false
	}
	if len(msg) > 0 {
		c.proxy.hookCallMu.Lock()
		defer c.proxy.hookCallMu.Unlock()
		hook(msg)
	}
	return true
}

func (c *proxyConn) copyToClient(server net.Conn) {
	defer closeWrite(c.client)
	r := bufio.NewReaderSize(server, 64<<10)
	for {
		msg, err := readMessage(r)
		if !c.forwardToClient(msg) {
			return
		}
		if err != nil {
			// While the proxy drops server messages, it also hides that the server has closed the
			// connection, as a broken network would.
			c.proxy.dropToClient.waitOff(c.closed)
			return
		}
	}
}

// pong is the server's reply to a PING. PONGs that the proxy has dropped are sent before the next
// message that it forwards. The client matches PONGs to PINGs by order, so one missing PONG would
// shift every later match. Clients do not recover from such a gap, because a real TCP connection
// cannot lose data and then continue.
var pong = []byte("PONG\r\n")

// forwardToClient delivers, delays or drops a server message, depending on the faults that are on.
// It returns false if the connection is closed or a write fails.
func (c *proxyConn) forwardToClient(msg []byte) bool {
	for {
		if !c.proxy.blackhole.waitOff(c.closed) {
			return false
		}
		c.hookMu.Lock()
		blackholed, dropping := c.proxy.blackhole.isOn(), c.proxy.dropToClient.isOn()
		c.hookMu.Unlock()
		switch {
		case blackholed:
			continue // the hook has just turned Blackhole on
		case dropping:
			if bytes.Equal(msg, pong) {
				c.droppedPongs++
			}
			return true
		}
		for ; c.droppedPongs > 0; c.droppedPongs-- {
			if !c.writeOrHold(pong) {
				return false
			}
		}
		return c.writeOrHold(msg)
	}
}

// writeOrHold writes msg to the client, or withholds it if it matches the [Proxy.HoldToClient]
// filter. It returns false if the write fails.
func (c *proxyConn) writeOrHold(msg []byte) bool {
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	if match := c.proxy.holdFilter.Load(); match != nil && len(msg) > 0 && (*match)(msg) {
		c.heldMsgs = append(c.heldMsgs, msg)
		return true
	}
	_, err := c.client.Write(msg)
	return err == nil
}

// releaseHeld writes to the client the withheld messages for which keepHolding returns false.
func (c *proxyConn) releaseHeld(keepHolding func([]byte) bool) {
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	var stillHeld [][]byte
	for _, msg := range c.heldMsgs {
		if keepHolding(msg) {
			stillHeld = append(stillHeld, msg)
		} else if _, err := c.client.Write(msg); err != nil {
			return // the client has disconnected
		}
	}
	c.heldMsgs = stillHeld
}

// toggle is an on/off flag that lets goroutines wait until it is off. The zero value is off.
type toggle struct {
	mu  sync.Mutex
	off chan struct{} // closed when the toggle is turned off; nil while it is off
}

func (s *toggle) set(on bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case on && s.off == nil:
		s.off = make(chan struct{})
	case !on && s.off != nil:
		close(s.off)
		s.off = nil
	}
}

func (s *toggle) isOn() bool { return s.offSignal() != nil }

// offSignal returns a channel that is closed when the toggle is turned off, or nil if it is off.
func (s *toggle) offSignal() chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.off
}

// waitOff blocks until the toggle is off and returns true. It returns false if stop is closed
// first.
func (s *toggle) waitOff(stop <-chan struct{}) bool {
	for off := s.offSignal(); off != nil; off = s.offSignal() {
		select {
		case <-off:
		case <-stop:
			return false
		}
	}
	return true
}

// readMessage reads one message of the NATS client protocol: a control line and, for PUB, HPUB, MSG
// and HMSG, the payload that follows it. Unrecognized input is returned line by line. On error,
// readMessage also returns the bytes that it has read so far.
//
// https://docs.nats.io/reference/reference-protocols/nats-protocol
func readMessage(r *bufio.Reader) ([]byte, error) {
	line, err := r.ReadBytes('\n')
	if err != nil {
		return line, err
	}
	size, ok := payloadSize(line)
	if !ok {
		return line, nil
	}
	msg := make([]byte, len(line)+size+len("\r\n"))
	copy(msg, line)
	n, err := io.ReadFull(r, msg[len(line):])
	return msg[:len(line)+n], err
}

// payloadSize returns the payload size in bytes, which is the last field of a control line. It
// returns false if the line does not announce a payload or the size is invalid.
func payloadSize(line []byte) (int, bool) {
	fields := bytes.Fields(line)
	if len(fields) < 3 {
		return 0, false
	}
	switch string(bytes.ToUpper(fields[0])) {
	case "PUB", "HPUB", "MSG", "HMSG":
	default:
		return 0, false
	}
	// The server rejects payloads of 64 MB or more, so treat such a size as malformed.
	size, err := strconv.Atoi(string(fields[len(fields)-1]))
	return size, err == nil && size >= 0 && size < 64<<20
}
