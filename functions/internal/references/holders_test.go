package references

import (
	"fmt"
	"testing"

	"muster/wire"
)

// usingDB returns a config that refers to a version of the secret db.
func usingDB(version string) string {
	return fmt.Sprintf(`{"command":["x"],"env":{"DB":{"secret":"db","version":%q}}}`, version)
}

func TestInUse_KeepsEveryRollbackTarget(t *testing.T) {
	record := fmt.Appendf(nil, `{"candidate":{"config":%s},"good":{"config":%s},"previous":{"config":%s},"earlier":[{"version":2,"config":%s},{"version":1,"config":%s}]}`,
		usingDB("e"), usingDB("d"), usingDB("c"), usingDB("b"), usingDB("a"))
	used := InUse{}
	if err := used.addApp(wire.Revision{Key: "web", Value: record}); err != nil {
		t.Fatal(err)
	}
	for _, version := range []string{"a", "b", "c", "d", "e"} {
		if used.Holder(SecretKey("db", version)) != "a version of app web" {
			t.Errorf("version %s is not in use: %v", version, used)
		}
	}
}
