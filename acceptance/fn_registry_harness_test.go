package acceptance

import (
	"testing"

	"github.com/nats-io/nats.go"

	"muster/wire"
)

// actAsCustomFunction sends the registry the requests of a custom function that starts and stops.
func actAsCustomFunction(t *testing.T, nc *nats.Conn) {
	t.Helper()
	mustRequest(t, nc, "muster.registry.report.demo", `{"replica":"r1","version":"1.0.0","new":true,"stopped":true}`).mustSucceed(t)
	mustRequest(t, nc, "muster.registry.events.demo.rack", `{"after":{}}`).mustSucceed(t)
}

// useRegistry lists and removes the function of actAsCustomFunction.
func useRegistry(t *testing.T, operator, reader *nats.Conn) {
	t.Helper()
	var list wire.CustomFunctions
	if mustRequest(t, reader, "muster.registry.list", "").mustDecode(t, &list); len(list.Functions) != 1 || list.Functions[0].Replicas != 0 {
		t.Errorf("the registry lists %+v", list)
	}
	mustRequest(t, operator, "muster.registry.remove.demo", "", "Muster-Request-Id", "once").mustSucceed(t)
}
