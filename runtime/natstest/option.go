package natstest

import "github.com/nats-io/nats-server/v2/server"

// Option modifies the options of a test server before it starts. It is applied again at every start
// of every server, because nats-server retains and mutates its options. Allocate pointer values
// (accounts, users, TLS configuration) inside the function, so that starts do not share them.
//
// An Option cannot override the server's address, store directory or name, or a cluster's name and
// routes.
type Option func(*server.Options)

// With returns an Option that applies an arbitrary change to the server's options.
func With(change func(*server.Options)) Option { return change }

// MaxPayload sets the size in bytes, including headers, of the largest message that the server
// accepts. The server's default is 1 MiB.
func MaxPayload(n int32) Option {
	return func(o *server.Options) { o.MaxPayload = n }
}

// WithoutJetStream starts the server with JetStream disabled. To disable JetStream in a running
// server, use [Node.DisableJetStream].
func WithoutJetStream() Option {
	return func(o *server.Options) { o.JetStream = false }
}

// Users, if not nil, returns the default users of every server whose options configure no
// authentication. It does not apply to servers that [StartConfig] starts from a configuration file.
// A client that connects without credentials is logged in as the first user. Set Users before the
// first server starts, typically in TestMain.
var Users func() []*server.User

// baseOptions returns the options of a single server with JetStream, after applying opts.
func baseOptions(name string, opts []Option) *server.Options {
	o := &server.Options{ServerName: name, JetStream: true}
	for _, opt := range opts {
		opt(o)
	}
	o.ServerName = name
	hasNoAuth := len(o.Users)+len(o.Nkeys)+len(o.Accounts)+len(o.TrustedOperators) == 0 && o.Username == "" && o.CustomClientAuthentication == nil
	if Users != nil && hasNoAuth {
		o.Users = Users()
		o.NoAuthUser = o.Users[0].Username
	}
	return o
}

// configOptions loads a configuration file and isolates the server that it describes. It disables
// the log and PID files, clustering, gateways and outgoing leaf node connections. It moves the
// monitoring, profiling, leaf node, WebSocket and MQTT listeners to random ports, and sets their
// hosts to loopback.
func configOptions(file string) (*server.Options, error) {
	o, err := server.ProcessConfigFile(file)
	if err != nil {
		return nil, err
	}
	o.LogFile, o.Syslog, o.RemoteSyslog = "", false, ""
	o.PidFile, o.PortsFileDir = "", ""
	o.Cluster, o.Routes, o.RoutesStr = server.ClusterOpts{}, nil, ""
	o.Gateway = server.GatewayOpts{}
	o.LeafNode.Remotes = nil
	o.HTTPHost = loopback
	for _, port := range []*int{&o.HTTPPort, &o.HTTPSPort, &o.ProfPort} {
		randomizePort(port)
	}
	for host, port := range map[*string]*int{
		&o.LeafNode.Host:  &o.LeafNode.Port,
		&o.Websocket.Host: &o.Websocket.Port,
		&o.MQTT.Host:      &o.MQTT.Port,
	} {
		*host = loopback
		randomizePort(port)
	}
	return o, nil
}

// randomizePort makes the server choose a free port, unless *port is 0 (listener disabled).
func randomizePort(port *int) {
	if *port != 0 {
		*port = server.RANDOM_PORT
	}
}
