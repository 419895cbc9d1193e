package resolve

import (
	"testing"

	"muster/internal/testing/malformed"
	"muster/runtime/store"
	"muster/wire"
)

func TestMalformedDeclarations_LeaveTheEarlierServiceInForce(t *testing.T) {
	config := func(service string) string {
		return `{"command":["x"],"service":{"name":"` + service + `","address":":80"}}`
	}
	for record, readability := range malformed.Declarations(config("new")) {
		declarations, f := store.NewMemory(wire.BucketWanted), &function{}
		declarations.Put("h", []byte(`{"agents":{"web":{"state":"up","config":`+config("old")+`}}}`))
		declarations.Put("h", []byte(record))
		f.Wanted = declarations
		for service, isAllowed := range map[string]bool{"old": readability != malformed.Up, "new": readability == malformed.Up} {
			if err := f.checkDeclared(t.Context(), wire.Hive+".h", "h", "web", service); (err == nil) != isAllowed {
				t.Errorf("%s: service %s: %v", record, service, err)
			}
		}
	}
}
