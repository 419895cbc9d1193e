//go:build faults

package acceptance

import "testing"

// Replies that cross a route between servers stay in the outside account, too.
func TestPerms_RepliesStayOutsideInACluster(t *testing.T) {
	t.Parallel()
	for _, format := range userFormats {
		t.Run(format, func(t *testing.T) { checkRepliesStayOutside(t, format, 3) })
	}
}
