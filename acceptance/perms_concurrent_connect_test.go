package acceptance

import (
	"errors"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/network"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// A whole fleet connects at once to a server that has just started in operator mode. Every client
// reaches the functions, and the data from before the restart is intact.
func TestPerms_ManyConnectAtOnceToANewServer(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		s := startAuthServer(t, "jwt", "", "function:declare", "operator")
		for round := range 3 {
			if n := s.Server().NumLoadedAccounts(); n != 4 { // the global one, the system's, and our two
				t.Errorf("%d accounts are loaded before the first connection", n)
			}
			p := launch(t, s.argsAs("function.declare", "serve", "declare", "--http", "127.0.0.1:0")...)
			p.waitReady()
			var all sync.WaitGroup
			errs := make([]error, 16)
			for i := range errs {
				all.Go(func() {
					nc, err := network.ConnectNATS(s.URL(), nats.UserCredentials(filepath.Join(s.dir, "operator.operator.creds")),
						nats.CustomInboxPrefix("_INBOX.operator.operator"), nats.Timeout(startLimit))
					if err == nil {
						defer nc.Close()
						_, err = nc.Request("muster.declare.view.h1", nil, 10*time.Second)
					}
					errs[i] = err
				})
			}
			all.Wait()
			if err := errors.Join(errs...); err != nil {
				t.Fatal(err)
			}
			nc := s.connect("operator.operator")
			if got := mustRequest(t, nc, "muster.declare.set.h1.a", stateBody("up")).mustSucceed(t); got.Changed != (round == 0) {
				t.Errorf("after %d restarts: %+v", round, got)
			}
			nc.Close()
			p.signal(syscall.SIGTERM)
			p.waitExit(startLimit)
			s.Restart()
		}
	})
}
