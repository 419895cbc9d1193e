// Package release keeps new features from meeting replicas of older releases, which reject or drop newer
// fields. [Older] recognizes such a replica by the metadata of its NATS micro service, and a [Gate] refuses
// a feature until the cluster has reached its level.
package release

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

const (
	// Key is the metadata key that holds the format version, which numbers the formats of requests
	// and stored records. Releases with format version 1 do not set the key.
	Key = "release"
	// Current is this release's format version. When requests or records gain fields that released
	// replicas reject or drop, increase Current and add its previous value to the map named older.
	// It is also the highest level that this release supports.
	Current = 5
)

// older maps the Key values of format versions 1 to 4 to display names, which include the git
// commit of each release.
var older = map[string]string{
	"":  "the first release (81a68dc)",
	"2": "the second release (a13c4cc)",
	"3": "the third release (acf60c8)",
	"4": "the fourth release (c9e60e17)",
}

// Of returns the format version that a replica's metadata indicates.
func Of(metadata map[string]string) int {
	version, err := strconv.Atoi(metadata[Key])
	if err != nil {
		return 1
	}
	return version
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
