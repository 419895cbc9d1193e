package msgid

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

func TestSettle_ReplacesOnlyAStuckID(t *testing.T) {
	for want, inProcessFor := range map[string]map[string]time.Duration{
		"a":   {"a": time.Second},
		"a+":  {"a": time.Hour},
		"a++": {"a": time.Hour, "a+": time.Hour},
	} {
		synctest.Test(t, func(t *testing.T) {
			sent, stored := time.Now(), ""
			publish := func(id string) error {
				if time.Since(sent) < inProcessFor[id] {
					return &jetstream.APIError{ErrorCode: codeInProcess}
				}
				stored += id
				return nil
			}
			if err := Settle(t.Context(), "a", sent, publish("a"), publish); err != nil || stored != want {
				t.Errorf("stored %q, want %q: %v", stored, want, err)
			}
		})
	}
}
