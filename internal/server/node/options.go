package node

import (
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"muster/internal/server/role"
	"muster/internal/server/users"
)

// The accounts that a node has besides those of package role. They import and export nothing.
const (
	accountSystem = "SYS"
	accountUsers  = users.Account
	accountEnrol  = "MUSTER_ENROL" // for keys that are not users yet
)

// settings are the NATS settings of every node. deploy/nats/cluster.conf explains the values.
const settings = `
max_connections: 20000
max_subscriptions: 10000
ping_interval: "2s"
ping_max: 2
write_deadline: "10s"
system_account: ` + accountSystem + `
jetstream { max_file_store: %d, max_memory_store: 64MB }
accounts {
  ` + accountSystem + ` {}
  ` + accountUsers + ` { jetstream: enabled }
  ` + accountEnrol + ` { limits { max_connections: 1000, max_subscriptions: 10, max_payload: 8KB } }
`

// tlsTimeout is long enough for thousands of clients that reconnect at once.
const tlsTimeout = 10 * time.Second

// tag returns the server tag with which a restore places streams on this node.
func (n *Node) tag() string { return fmt.Sprint("node", n.Self+1) }

// natsOptions returns the options of the node's NATS server.
func (n *Node) natsOptions() (*server.Options, error) {
	var conf strings.Builder
	total, account := n.startLimits()
	fmt.Fprintf(&conf, settings, total)
	// An account's limit counts the copies on all nodes.
	role.Accounts{JetStream: fmt.Sprintf("{ max_file: %d }", account*int64(len(n.All))), Custom: true}.Write(&conf, func(string) {})
	o := &server.Options{}
	if err := o.ProcessConfigString(conf.String() + "}\n"); err != nil {
		return nil, fmt.Errorf("configure NATS: %w", err)
	}
	// A client that discovers a node by its IP address checks the certificate against the name of
	// the node that it already knows, so every certificate lists all nodes.
	hosts := append([]string{"localhost", "127.0.0.1", "::1"}, n.store.manifest.FormerHosts...)
	for _, a := range n.All {
		hosts = append(hosts, a.Host)
	}
	clientTLS, routeTLS := n.store.ca.NodeTLS(hosts, time.Now)
	n.clientTLS = clientTLS.Clone()
	clientTLS.GetConfigForClient = n.auth.rejectWhileStarting

	o.ServerName, o.StoreDir = n.self().name(), n.store.path(dataDir)
	o.Host, o.Port, o.ClientAdvertise = n.Listen.Host, n.Listen.Port, n.self().String()
	o.TLS, o.TLSConfig, o.TLSTimeout, o.AuthTimeout = true, clientTLS, tlsTimeout.Seconds(), tlsTimeout.Seconds()+1
	o.CustomClientAuthentication, o.AlwaysEnableNonce = n.auth, true
	if len(n.All) == 1 {
		return o, nil
	}
	routeTLS.VerifyConnection = n.fenceIfStale
	o.Cluster.Name = "muster"
	o.Tags.Add(n.tag())
	o.Cluster.Host, o.Cluster.Port, o.Cluster.Advertise = n.Listen.Host, n.Listen.route().Port, n.self().route().String()
	o.Cluster.TLSConfig, o.Cluster.TLSTimeout = routeTLS, tlsTimeout.Seconds()
	for _, a := range n.All {
		o.Routes = append(o.Routes, &url.URL{Scheme: "nats-route", Host: a.route().String()})
	}
	// A stopping node hands over its streams, and then closes its clients over a few seconds.
	o.LameDuckGracePeriod, o.LameDuckDuration = 500*time.Millisecond, 3*time.Second
	return o, nil
}
