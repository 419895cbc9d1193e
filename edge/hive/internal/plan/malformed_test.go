package plan

import (
	"testing"

	"muster/internal/testing/malformed"
	"muster/wire"
)

func TestMalformedDeclarations_AreNotApplied(t *testing.T) {
	for record, readability := range malformed.Declarations(`{"a":1}`) {
		var want declaredAgent
		if readability == malformed.Up {
			want = declaredAgent{state: wire.Up, config: `{"a":1}`}
		}
		agents, err := parseDeclaration([]byte(record))
		if got, isListed := agents["web"]; (err != nil) != (readability == malformed.UnreadableRecord) || isListed != (err == nil) || got != want {
			t.Errorf("%s: %+v, %v", record, agents, err)
		}
	}
}
