package references

import (
	"strings"
	"testing"

	"muster/internal/testing/malformed"
	"muster/runtime/store"
	"muster/wire"
)

func holdersOf(declarations, reports store.Log) Holders {
	return Holders{store.NewMemory(wire.BucketApps), store.NewMemory(wire.BucketRollouts), declarations, reports, store.NewMemory(wire.BucketDeployments)}
}

func TestMalformedDeclarations_GrantAndReleaseNothing(t *testing.T) {
	key := SecretKey("db", "a")
	for record, want := range malformed.Declarations(usingDB("a")) {
		declarations, isUp := store.NewMemory(wire.BucketWanted), want == malformed.Up
		declarations.Put("h", []byte(record))
		used, err := holdersOf(declarations, nil).Scan(t.Context())
		if isUp && err != nil || want == malformed.UnreadableRecord && err == nil || err == nil && strings.Contains(record, usingDB("a")) && used.Holder(key) == "" {
			t.Errorf("%s: %v, %v", record, used, err)
		}
		if err := checkDeclared(t.Context(), declarations, "h", key); (err == nil) != isUp {
			t.Errorf("%s: %v", record, err)
		}
	}
}

func TestScan_KeepsTheHistoryOfOnlyTheHiveWithAnUnreadableAgent(t *testing.T) {
	declarations := store.NewMemory(wire.BucketWanted)
	for hive, state := range map[string]string{"bad": "sideways", "good": "up"} {
		declarations.Put(hive, []byte(`{"agents":{"web":{"state":"up","config":`+usingDB(hive)+`}}}`))
		declarations.Put(hive, []byte(`{"agents":{"web":{"state":"`+state+`"}}}`))
	}
	used, err := holdersOf(declarations, nil).Scan(t.Context())
	if err != nil || !strings.Contains(used.Holder(SecretKey("db", "bad")), "unreadable") || used.Holder(SecretKey("db", "good")) != "" {
		t.Errorf("%v, %v", used, err)
	}
}

func TestScan_FailsIfADuplicateFieldMayHideAReference(t *testing.T) {
	record := `{"agents":{"web":{"state":"up","config":` + usingDB("a") + `,"config":{}}}}`
	if _, err := (InUse{}).addDeclaration(wire.Revision{Key: "h", Revision: 1, Value: []byte(record)}); err == nil {
		t.Error("the agent is taken to refer to nothing")
	}
}

func TestMalformedReports_KeepTheHistoryOfOnlyTheirHive(t *testing.T) {
	for _, record := range malformed.Reports() {
		declarations, reports := store.NewMemory(wire.BucketWanted), store.NewMemory(wire.BucketReported)
		for _, hive := range []string{"bad", "good"} {
			declarations.Put(hive, []byte(`{"agents":{"web":{"state":"up","config":`+usingDB(hive)+`}}}`))
			declarations.Put(hive, []byte(`{"agents":{"web":{"state":"up"}}}`))
		}
		reports.Put("bad", []byte(record))
		reports.Put("good", []byte(`{"agents":{"web":{"state":"up"}}}`))
		used, err := holdersOf(declarations, reports).ScanForCollection(t.Context())
		if err != nil || used.Holder(SecretKey("db", "bad")) == "" || used.Holder(SecretKey("db", "good")) != "" {
			t.Errorf("%s: %v, %v", record, used, err)
		}
	}
}
