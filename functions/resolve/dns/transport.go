package dns

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"time"

	mdns "github.com/miekg/dns"

	"muster/internal/network"
)

// udpSize is the largest UDP reply that queries allow. This size avoids IP fragmentation.
const udpSize = 1232

// transport sends a DNS query to a server over "udp" or "tcp". It passes each received packet to
// accept, until accept returns true to indicate that the packet is the reply. sent is when the
// query was written, or zero if no write was attempted.
type transport func(ctx context.Context, network, server string, query []byte, accept func([]byte) bool) (sent time.Time, err error)

// errUnreadable means that the message received over TCP is not a valid reply to the query.
var errUnreadable = errors.New("unreadable answer")

// socketTransport is the transport over real sockets. Each query uses its own connected socket, so
// it has a new source port and receives no packets from other addresses.
func socketTransport(ctx context.Context, protocol, server string, query []byte, accept func([]byte) bool) (time.Time, error) {
	conn, err := network.Dial(ctx, protocol, server)
	if err != nil {
		return time.Time{}, fmt.Errorf("dial: %w", err)
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() {
		// Unblock the pending read or write. This fails only if conn is already closed.
		_ = conn.SetDeadline(time.Unix(1, 0))
	})
	defer stop()
	if protocol == "tcp" {
		return exchangeTCP(conn, query, accept)
	}
	if _, err := conn.Write(query); err != nil {
		return time.Now(), fmt.Errorf("send: %w", err)
	}
	sent := time.Now()
	packet := make([]byte, 1<<16)
	for {
		n, err := conn.Read(packet)
		if err != nil {
			return sent, fmt.Errorf("receive: %w", err)
		}
		if accept(packet[:n]) {
			return sent, nil
		}
	}
}

func exchangeTCP(conn net.Conn, query []byte, accept func([]byte) bool) (time.Time, error) {
	framed := append(binary.BigEndian.AppendUint16(nil, uint16(len(query))), query...)
	if _, err := conn.Write(framed); err != nil {
		return time.Now(), fmt.Errorf("send: %w", err)
	}
	sent := time.Now()
	var size [2]byte
	if _, err := io.ReadFull(conn, size[:]); err != nil {
		return sent, fmt.Errorf("receive: %w", err)
	}
	packet := make([]byte, binary.BigEndian.Uint16(size[:]))
	if _, err := io.ReadFull(conn, packet); err != nil {
		return sent, fmt.Errorf("receive: %w", err)
	}
	if !accept(packet) {
		return sent, errUnreadable
	}
	return sent, nil
}

// newQuery returns the query for the name and record type in k. If edns is true, the query
// advertises udpSize with EDNS.
func newQuery(k key, edns bool) *mdns.Msg {
	m := new(mdns.Msg)
	m.SetQuestion(k.name, k.qtype)
	if edns {
		m.SetEdns0(udpSize, false)
	}
	return m
}

// transportFailure converts a transport error into a failed reply with a reason for operators.
// ignored is the number of received packets that were not a valid reply to the query.
func transportFailure(err error, network, server string, timeout time.Duration, ignored int) reply {
	via := ""
	if network == "tcp" {
		via = " over TCP"
	}
	switch {
	case ignored > 0 || errors.Is(err, errUnreadable):
		return failedf("unreadable answer%s from %s", via, server)
	case errors.Is(err, syscall.ECONNREFUSED):
		return failedf("connection refused%s by %s", via, server)
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, syscall.ECONNRESET):
		return failedf("%s closed the connection%s", server, via)
	case isTimeout(err):
		r := failedf("no answer%s from %s in %v", via, server, timeout)
		r.timedOut = true
		return r
	}
	return failedf("cannot reach %s%s", server, via)
}

func isTimeout(err error) bool {
	var t net.Error
	return errors.As(err, &t) && t.Timeout()
}

// abortedReply returns the failed reply for a query that the caller abandoned, either by ending the
// context or by vetoing the send in its maySend callback.
func abortedReply() reply {
	return reply{kind: failed, reason: "timed out before any server answered", aborted: true}
}
