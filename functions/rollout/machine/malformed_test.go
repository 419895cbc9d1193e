package machine

import (
	"testing"
	"time"

	"muster/internal/fleet"
	"muster/internal/testing/malformed"
	"muster/wire"
)

func TestMalformedDeclarations_AreSkippedAndNeverInSync(t *testing.T) {
	const config wire.Config = `{"a":1}`
	p, now := Plan{Agents: map[string]*wire.Agent{"web": {Config: config}}}, time.Now()
	r, _ := DecodeReported([]byte(`{"wanted_revision":1,"agents":{"web":{"state":"up","config_hash":"` + config.Hash() + `"}}}`))
	for record, want := range malformed.Declarations(string(config)) {
		d, err := DecodeDeclared([]byte(record))
		s := p.Observer().Compare(&Stored[Declared]{Value: d, Unreadable: err != nil, Revision: 1}, &Stored[Reported]{Value: r, Revision: 1, Time: now}, now)
		isUp := want == malformed.Up
		if (err != nil) != (want == malformed.UnreadableRecord) || (s.Barred == Unreadable) == isUp || (s.Condition == InSync) != isUp || s.Has != isUp || s.Idle {
			t.Errorf("%s: %v, %+v", record, err, s)
		}
	}
}

func TestMalformedReports_AreErrors(t *testing.T) {
	for _, record := range malformed.Reports() {
		if _, err := DecodeReported([]byte(record)); err == nil {
			t.Errorf("%s is readable", record)
		}
	}
}

func TestCodec_WritesWhatOtherFunctionsRead(t *testing.T) {
	for _, state := range wire.RolloutStages() {
		r := Begin("id", Plan{Agents: map[string]*wire.Agent{"web": {Patch: `{"a":1}`}}}, BlockSize+1, 0)
		r.State, r.Fenced, r.Replaced = state, true, []string{"db.1"}
		got, err := fleet.DecodeRollout(Codec.Encode(&r))
		if err != nil || got.State != state || got.Blocks != 2 || got.Agents["web"].Config != `{"a":1}` || len(got.Replaced) != 1 {
			t.Errorf("%s: %+v, %v", state, got, err)
		}
	}
	if got, err := fleet.DecodeRolloutHives(Encode(Block{Hives: []Hive{{Name: "h1"}}})); err != nil || got[0] != "h1" {
		t.Errorf("%q, %v", got, err)
	}
}
