// Package network opens the sockets that Muster's services and commands use.
//
// It lets a test substitute an in-memory network with [Replace], so that whole commands can run
// under the fake clock of testing/synctest; see natstest.FakeTime. In production, this package only
// calls package net or the NATS client directly.
package network

import (
	"context"
	"net"
	"sync/atomic"

	"github.com/nats-io/nats.go"
)

// Stack is a replacement for the operating system's network.
type Stack interface {
	Dial(network, address string) (net.Conn, error)
	Listen(address string) (net.Listener, error)
	ListenPacket(address string) (net.PacketConn, error)
}

// replacement is the Stack installed by Replace, or nil to use the operating system's network.
var replacement atomic.Pointer[Stack]

// Replace makes the whole process use stack until restore is called. Only tests call it.
func Replace(stack Stack) (restore func()) {
	replacement.Store(&stack)
	return func() { replacement.Store(nil) }
}

// Replaced reports whether a test has replaced the network.
func Replaced() bool { return replacement.Load() != nil }

// Dial connects to address. network is "tcp" or "udp".
func Dial(ctx context.Context, network, address string) (net.Conn, error) {
	if stack := replacement.Load(); stack != nil {
		return (*stack).Dial(network, address)
	}
	return new(net.Dialer).DialContext(ctx, network, address)
}

// Listen listens on a TCP address.
func Listen(address string) (net.Listener, error) {
	if stack := replacement.Load(); stack != nil {
		return (*stack).Listen(address)
	}
	return net.Listen("tcp", address)
}

// ListenPacket listens on a UDP address.
func ListenPacket(address string) (net.PacketConn, error) {
	if stack := replacement.Load(); stack != nil {
		return (*stack).ListenPacket(address)
	}
	return net.ListenPacket("udp", address)
}

// ConnectNATS calls [nats.Connect], dialing through the replacement network if there is one.
func ConnectNATS(url string, options ...nats.Option) (*nats.Conn, error) {
	if stack := replacement.Load(); stack != nil {
		options = append([]nats.Option{nats.SetCustomDialer(*stack), nats.SkipHostLookup()}, options...)
	}
	return nats.Connect(url, options...)
}
