package node

import (
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/nats-io/nats-server/v2/server"
)

// listenTimeout limits how long an embedded server may take to listen once it has read its store.
const listenTimeout = 10 * time.Second

// StartNATS starts a NATS server with JetStream in this process. The server syncs every write to
// disk before it acknowledges it, and leaves signals to the caller.
func StartNATS(options *server.Options, log *slog.Logger) (*server.Server, error) {
	options.JetStream = true
	srv, err := newNATS(options)
	if err != nil {
		return nil, err
	}
	return srv, startNATS(srv, &serverLogger{log: log, writeFailed: func(string) {}, onError: func(string) {}})
}

func newNATS(options *server.Options) (*server.Server, error) {
	options.SyncAlways, options.NoSigs, options.NoLog = true, true, true
	options.ConnectErrorReports = 1 // report every attempt to reach a peer; serverLogger picks among them
	srv, err := server.NewServer(options)
	if err != nil {
		return nil, fmt.Errorf("create NATS server: %w", err)
	}
	return srv, nil
}

// startNATS starts srv, and waits until it accepts connections.
func startNATS(srv *server.Server, logger *serverLogger) (err error) {
	logger.fatal = make(chan string, 1)
	srv.SetLogger(logger, false, false) // no debug or trace output
	srv.Start()
	for deadline := time.Now().Add(listenTimeout); err == nil; {
		select {
		case message := <-logger.fatal: // a standalone nats-server would have exited here
			err = fmt.Errorf("start NATS server: %s (see --listen and --store)", message)
		default:
			if srv.ReadyForConnections(100 * time.Millisecond) {
				return nil
			} else if time.Now().After(deadline) {
				err = errors.New("start NATS server: not accepting connections after " + listenTimeout.String())
			}
		}
	}
	srv.Shutdown()
	srv.WaitForShutdown()
	return err
}
