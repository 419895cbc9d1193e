package hosting

import (
	"context"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"muster/internal/custom"
	"muster/internal/deployment"
)

// Alone returns the [Cluster] of a single server without users or accounts.
func Alone(srv *server.Server) Cluster { return &alone{srv: srv, served: make(chan struct{})} }

type alone struct {
	srv    *server.Server
	answer func(deployment.Query) deployment.Answer
	served chan struct{} // is closed once answer is set
}

func (a *alone) Name() string                            { return a.srv.Name() }
func (*alone) Host(map[string]custom.Grants)             {}
func (*alone) CheckSubjects(string, custom.Grants) error { return nil }

func (a *alone) Login(string, custom.Grants) (func(...nats.Option) (*nats.Conn, error), func(), error) {
	return func(options ...nats.Option) (*nats.Conn, error) {
		return nats.Connect(a.srv.ClientURL(), append(options, nats.InProcessServer(a.srv))...)
	}, func() {}, nil
}

func (a *alone) LocalStreams(withConsumers bool) (*server.JSInfo, error) {
	return a.srv.Jsz(&server.JSzOptions{Account: server.DEFAULT_GLOBAL_ACCOUNT, Streams: true, Consumer: withConsumers})
}

func (a *alone) ServeQueries(answer func(deployment.Query) deployment.Answer) error {
	a.answer = answer
	close(a.served)
	return nil
}

func (a *alone) Ask(ctx context.Context, q deployment.Query) []deployment.Answer {
	select {
	case <-a.served:
		return []deployment.Answer{a.answer(q)}
	case <-ctx.Done():
		return []deployment.Answer{{Node: a.Name(), Unreachable: true}}
	}
}
