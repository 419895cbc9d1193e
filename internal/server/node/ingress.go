package node

import (
	"context"
	"crypto/tls"
	"net"

	"github.com/nats-io/nats.go"

	"muster/internal/server/audit"
	"muster/internal/server/enrol"
	"muster/wire"
)

// This file gives the HTTP ingress the node's users and its certificate.

// RoleOf returns the role of a public key's user. If the key is unknown or revoked, it returns "" and
// records a refused request from the address remote. It fails if the node may have missed a revocation.
func (n *Node) RoleOf(key, remote string) (string, error) {
	if n.isStale() {
		return "", wire.Errorf(wire.Unavailable, "node %s has no contact with a majority of the nodes, so it cannot check tokens; try another node", n.self().name())
	}
	n.auth.mu.RLock()
	user, isKnown := n.auth.directory.User(key)
	n.auth.mu.RUnlock()
	if isKnown && user.Revoked == nil {
		return user.Role, nil
	}
	e := audit.Entry{Action: "http.request", Result: audit.Refused + ": no valid key"}
	if e.Target, _, _ = net.SplitHostPort(remote); isKnown {
		e.User, e.Result = n.auth.userName(key), audit.Refused+": revoked"
	}
	n.auth.record(context.Background(), audit.Refusal, e, "")
	return "", nil
}

// DialAs connects to the node's NATS server, within the process, as the user of key.
func (n *Node) DialAs(key enrol.Key, options ...nats.Option) (*nats.Conn, error) {
	return n.dial(key, options...)
}

// TLS returns a configuration that presents the node's certificate.
func (n *Node) TLS() *tls.Config { return n.clientTLS }
