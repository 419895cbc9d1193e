package acceptance

import (
	"strings"
	"syscall"
	"testing"

	"muster/internal/server/builtin"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// Each function runs alone and with its own NATS user, so that declare has the fewest permissions.
func TestStatus_AFunctionWithRecordsNeedsAReplica(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		roles := []string{"operator", "reader", "admin"}
		for _, name := range builtin.Names() {
			roles = append(roles, "function:"+name)
		}
		s := startAuthServer(t, "conf", "", roles...)
		serve := func(names ...string) (stop func()) {
			var all []*program
			for _, name := range names {
				all = append(all, launch(t, s.argsAs("function."+name, "serve", name, "--http", "127.0.0.1:0")...))
			}
			for _, p := range all {
				p.waitReady()
			}
			return func() {
				for _, p := range all {
					p.signal(syscall.SIGTERM)
					p.waitExit(startLimit)
				}
			}
		}
		optional := []string{wire.App, wire.File, wire.Secret, wire.Registry}
		serve(wire.Declare, wire.Join, wire.Resolve, wire.Rollout)
		operator, status := s.connect("operator.operator"), s.argsAs("reader.reader", "status")

		stop := serve(optional...)
		setSecret(t, operator, "deleted", "hunter22")
		mustRequest(t, operator, "muster.secret.remove.deleted", "").mustDecode(t, &wire.SecretChanged{})
		waitStatusOutput(t, status, 0, `^All is well\.`)
		stop()
		waitStatusOutput(t, status, 0, "as far as it could be checked")

		stop = serve(optional...)
		setSecret(t, operator, "db", "hunter22")
		uploadFile(t, operator, []byte("app"))
		applyApp(t, operator, "web", webApp(`{"command":["true"]}`))
		actAsCustomFunction(t, s.connect("admin.admin"))
		stop()
		waitStatusOutput(t, status, 1, "^Replicas need attention", "4 not served", strings.Join(optional, " +not served(?s:.*)")+" +not served")
	})
}
