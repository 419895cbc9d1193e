package declare

import (
	"testing"

	"muster/internal/testing/malformed"
	"muster/wire"
)

func TestMalformedDeclarations_AreNeverInSyncOrOverwritten(t *testing.T) {
	const config wire.Config = `{"a":1}`
	for record, want := range malformed.Declarations(string(config)) {
		r := newFixture()
		r.wantedLog.Put("h", []byte(record))
		r.putReport(t, "h", `"web":{"state":"up","config_hash":"`+config.Hash()+`"}`)
		if f := fleetOf(t, r.newIndex(), wire.HiveQuery{}); (f.InSync == 1) != (want == malformed.Up) || f.InSync+f.Off != 1 {
			t.Errorf("%s: %+v", record, f)
		}
		for agent, isWritable := range map[string]bool{"db": want != malformed.UnreadableRecord, "web": want == malformed.Up} {
			if _, err := call(t, r.set, wire.Set{State: wire.Paused, Reply: wire.ReplyBrief}, "h", agent); (err == nil) != isWritable || err != nil && err.Code != wire.CorruptRecord {
				t.Errorf("%s: set %s: %v", record, agent, err)
			}
		}
	}
}

func TestMalformedReports_AreCorrupt(t *testing.T) {
	for _, record := range malformed.Reports() {
		r := newFixture()
		r.wantedLog.Put("h", []byte(webUp))
		r.reportedLog.Put("h", []byte(record))
		_, _, err := r.readReport(t.Context(), "h")
		if f := fleetOf(t, r.newIndex(), wire.HiveQuery{}); err == nil || f.Off != 1 || f.Worst[0].Code != wire.CorruptRecord {
			t.Errorf("%s: %v, %+v", record, err, f)
		}
	}
}
