// Package release identifies the release of a replica by the metadata of its NATS micro service.
package release

const (
	// Key is the metadata key of the release number. The first release does not set it.
	Key = "release"
	// Current is this release's number. When requests or records gain fields that released
	// replicas refuse or drop, increase it and add the previous number to older.
	Current = "3"
)

var older = map[string]string{
	"":  "the first release (81a68dc)",
	"2": "the second release (a13c4cc)",
}

// Older names the release of a replica that is older than this program, and returns "" otherwise.
func Older(metadata map[string]string) string { return older[metadata[Key]] }
