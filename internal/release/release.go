// Package release identifies the release of a replica by the metadata of its NATS micro service.
package release

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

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

// Warning tells an operator about older replicas, which are counted by the names that Older returns.
func Warning(replicas map[string]int) string {
	var counts []string
	for _, name := range slices.Sorted(maps.Keys(replicas)) {
		counts = append(counts, fmt.Sprintf("%d of %s", replicas[name], name))
	}
	return strings.Join(counts, ", ") + ": use no new features until all older replicas are upgraded"
}
