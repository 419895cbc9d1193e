package resolve

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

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
			if _, err := f.checkDeclared(t.Context(), wire.Hive+".h", "h", "web", service); (err == nil) != isAllowed {
				t.Errorf("%s: service %s: %v", record, service, err)
			}
		}
	}
}

func TestHeldAgent_KeepsOnlyItsLastServiceForADay(t *testing.T) {
	for _, report := range []string{`{"problem":"any"}`, `{"agents":{"web":{"state":"up","held":true,"error":"any"}}}`} {
		synctest.Test(t, func(t *testing.T) {
			declarations, reports, f := store.NewMemory(wire.BucketWanted), store.NewMemory(wire.BucketReported), &function{}
			f.Wanted, f.Reported = declarations, reports
			expect := func(when, want string) {
				t.Helper()
				for _, service := range []string{"older", "last", "other"} {
					if held, err := f.checkDeclared(t.Context(), wire.Hive+".h", "h", "web", service); (err == nil) != (service == want) || held != (err == nil) {
						t.Errorf("%s, %s: service %s: held %v, %v", report, when, service, held, err)
					}
				}
			}
			for _, service := range []string{"older", "last"} {
				declarations.Put("h", fmt.Appendf(nil, `{"agents":{"web":{"state":"up","config":{"command":["x"],"service":{"name":%q,"address":":80"}}}}}`, service))
			}
			declarations.Put("h", []byte(`{"agents":{}}`))
			time.Sleep(2 * restoreGrace) // the age of the backup does not matter
			restored := []byte(`{"agents":{},"restored":{"id":"r","revision":3}}`)
			declarations.Put("h", restored)
			expect("without a hold", "")
			reports.Put("h", []byte(report))
			time.Sleep(restoreGrace)
			declarations.Put("h", restored) // a later change does not extend the time
			expect("on hold", "last")
			time.Sleep(time.Second)
			expect("after a day", "")
		})
	}
}
