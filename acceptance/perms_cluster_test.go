package acceptance

import (
	"testing"

	"muster/internal/testing/tier"
)

// Replies that cross a route between servers stay in the outside account, too.
func TestPerms_RepliesStayOutsideInACluster(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for _, format := range userFormats {
		t.Run(format, func(t *testing.T) { checkRepliesStayOutside(t, startAuthServersWithRoots(t, format, 3)) })
	}
}
