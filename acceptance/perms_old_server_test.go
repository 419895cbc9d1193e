package acceptance

import (
	"strconv"
	"testing"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// Servers before 2.15.3 accept JetStream's subjects as reply subjects, so that only the boundary between
// the accounts keeps a reply from acting as a request to JetStream.
func TestPerms_RepliesStayOutsideOnAnOlderServer(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for _, format := range userFormats {
		t.Run("requests "+format, func(t *testing.T) { checkRepliesStayOutside(t, startOlderAuthServer(t, format)) })
		t.Run("pulls "+format, func(t *testing.T) {
			s := startOlderAuthServer(t, format)
			launch(t, s.argsAs("function.all", "serve", "--http", "127.0.0.1:0")...).waitReady()
			s.checkListener(t)
		})
	}
}

// startOlderAuthServer starts nats-server 2.15.2 with the users of configureWithRoots.
func startOlderAuthServer(t *testing.T, format string) *authServer {
	t.Helper()
	s, config := configureWithRoots(t, format)
	port := strconv.Itoa(natstest.Ports(t, 1))
	s.oldURL = "nats://127.0.0.1:" + port

	server := newProgram(t, "-c", config, "-sd", t.TempDir(), "-a", "127.0.0.1", "-p", port)
	server.cmd.Path = target{pkg: "github.com/nats-io/nats-server/v2@v2.15.2"}.build(t)
	server.start()
	server.err.waitText(t, "Server is ready")
	return s
}
