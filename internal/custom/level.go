package custom

import (
	"strconv"
	"strings"

	"muster/internal/release"
)

// FunctionLevel is the registry's reply to a [Report] and to [EventQuery.Level].
type FunctionLevel struct {
	// Level is the lowest of the cluster's level and those of the function's replicas. It is zero if the
	// registry is from an older release.
	Level release.State `json:"level,omitzero"`
}

// A replica's level is part of its id, because released registries reject a new field of a report, and drop
// one from their entries.
const levelSeparator = "-level"

// ReplicaID returns the [Report.Replica] of a replica of this release.
func ReplicaID(random string) string { return random + levelSeparator + strconv.Itoa(release.Current) }

// ReplicaLevel returns the highest level that the replica with an id supports.
func ReplicaLevel(id string) int {
	_, suffix, _ := strings.Cut(id, levelSeparator)
	level, err := strconv.Atoi(suffix)
	if err != nil {
		return release.Ungated
	}
	return max(level, release.Ungated)
}
