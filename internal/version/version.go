// Package version names builds that have no git tag, so that the program and its packages agree.
package version

import "time"

// Base is the version of an untagged build, without build metadata.
const Base = "1.0.0"

// Untagged returns the version of a commit that follows no tag. dpkg sorts these by commit time.
func Untagged(commit string, committed time.Time, dirty bool) string {
	v := Base + "+" + committed.UTC().Format("20060102150405") + ".g" + commit
	if dirty {
		v += ".dirty"
	}
	return v
}
