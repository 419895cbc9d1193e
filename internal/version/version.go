// Package version formats the version of builds that have no git tag, so that the muster binary and
// its operating system packages show the same version.
package version

import "time"

// Base is the version of an untagged build, without build metadata.
const Base = "1.0.0"

// Untagged returns the version of a build from an untagged commit, such as
// "1.0.0+20260102150405.gabc1234". The timestamp makes dpkg sort these versions by commit time.
// dirty indicates that the working tree had uncommitted changes.
func Untagged(commit string, committed time.Time, dirty bool) string {
	v := Base + "+" + committed.UTC().Format("20060102150405") + ".g" + commit
	if dirty {
		v += ".dirty"
	}
	return v
}
