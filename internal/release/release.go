// Package release detects replicas that run an older Muster release, from the metadata of their
// NATS micro services. Older replicas reject or drop newer fields, so operators are warned while
// releases are mixed. Start with [Older].
package release

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

const (
	// Key is the metadata key that holds the format version, which numbers the formats of requests
	// and stored records. Releases with format version 1 do not set the key.
	Key = "release"
	// Current is this release's format version. When requests or records gain fields that released
	// replicas reject or drop, increase Current and add its previous value to the map named older.
	// Version 4 is released, as commit c9e60e17, so the next such field needs version 5.
	Current = "4"
)

// older maps the Key values of format versions 1 to 3 to display names, which include the git
// commit of each release.
var older = map[string]string{
	"":  "the first release (81a68dc)",
	"2": "the second release (a13c4cc)",
	"3": "the third release (acf60c8)",
}

// Older returns the display name of the release that a replica's metadata indicates, if that
// release is older than this program. Otherwise it returns "".
func Older(metadata map[string]string) string { return older[metadata[Key]] }

// Warning returns a message that warns an operator about older replicas. replicas maps each display
// name returned by [Older] to the number of replicas that run that release.
func Warning(replicas map[string]int) string {
	var counts []string
	for _, name := range slices.Sorted(maps.Keys(replicas)) {
		counts = append(counts, fmt.Sprintf("%d of %s", replicas[name], name))
	}
	return strings.Join(counts, ", ") + ": use no new features until all older replicas are upgraded"
}
