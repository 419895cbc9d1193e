package health

import (
	"slices"
	"strconv"
	"strings"
)

// VersionKey is the stream metadata key that holds the version of the server that sent the stream's
// info. It exists since nats-server 2.11.
const VersionKey = "_nats.ver"

// FastRelease is the first nats-server release in which the concurrent writes to a replicated stream
// share their fsyncs. Older releases make several fsyncs for each write.
const FastRelease = "2.15"

// OlderThan reports whether a nats-server version precedes release. A version without leading
// numbers is assumed to be a custom build, and is not older than any release.
func OlderThan(version, release string) bool {
	have := parseVersion(version)
	return have != nil && slices.Compare(have, parseVersion(release)) < 0
}

// parseVersion returns the leading numbers of a version, such as [2 12 1] for "2.12.1-RC.2".
func parseVersion(version string) []int {
	var parts []int
	version, _, _ = strings.Cut(version, "-")
	for part := range strings.SplitSeq(version, ".") {
		n, err := strconv.Atoi(part)
		if err != nil {
			break
		}
		parts = append(parts, n)
	}
	return parts
}

// defaultMaxConsumers is the consumer limit of a stream that sets none; see [LimitsConsumers].
const defaultMaxConsumers = 1000

// LimitsConsumers reports whether a nats-server version limits the consumers of a stream that sets no
// limit of its own.
func LimitsConsumers(version string) bool { return version != "" && !OlderThan(version, "2.15") }

// nearConsumerLimit reports whether s has 80 % or more of the consumers that it accepts. The server's
// default limit is not visible to clients, so it is assumed to be unchanged unless s exceeds it.
func (s Stream) nearConsumerLimit() bool {
	limit := s.MaxConsumers
	if limit == 0 && LimitsConsumers(s.Version) && s.Consumers <= defaultMaxConsumers {
		limit = defaultMaxConsumers
	}
	return limit > 0 && s.Consumers*5 >= limit*4
}
