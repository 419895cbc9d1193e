package main

import (
	"fmt"
	"regexp"
	"strings"
	"time"

	"muster/internal/version"
)

// release identifies the commit being packaged.
type release struct {
	version string    // SemVer
	time    time.Time // commit time, used as the timestamp of every packaged file
}

// currentRelease returns the release for the checked-out commit.
func currentRelease() (r release, err error) {
	described, err := runCommand(nil, "git", "describe", "--tags", "--match=v[0-9]*", "--long", "--always", "--dirty", "--abbrev=12")
	if err != nil {
		return r, err
	}
	committed, err := runCommand(nil, "git", "log", "-1", "--no-show-signature", "--format=%cI")
	if err != nil {
		return r, err
	}
	if r.time, err = time.Parse(time.RFC3339, strings.TrimSpace(committed)); err != nil {
		return r, err
	}
	r.version, err = versionOf(strings.TrimSpace(described), r.time)
	return r, err
}

// describePattern matches the output of git describe. It captures the tag's version, the number of
// commits since the tag, the commit hash and the "-dirty" suffix.
var describePattern = regexp.MustCompile(`^(?:v(\d+\.\d+\.\d+(?:-[0-9A-Za-z.-]+)?)-(\d+)-g)?([0-9a-f]+)(-dirty)?$`)

// versionOf converts the output of git describe into a version. A clean checkout of a tagged commit
// gets the tag's version. A later commit or a dirty checkout gets that version plus a suffix such
// as +3.gHASH, which dpkg sorts after the plain version. If no tag precedes the commit, the version
// is built from the commit's time (committed) and hash.
func versionOf(described string, committed time.Time) (string, error) {
	m := describePattern.FindStringSubmatch(described)
	if m == nil {
		return "", fmt.Errorf("cannot derive a version from git describe output %s; tags must look like v1.2.3 or v1.2.3-rc.1", described)
	}
	tag, commitsSinceTag, commit, dirty := m[1], m[2], m[3], m[4]
	if commitsSinceTag == "0" && dirty == "" {
		return tag, nil
	}
	if tag == "" {
		return version.Untagged(commit, committed, dirty != ""), nil
	}
	return tag + "+" + commitsSinceTag + ".g" + commit + strings.Replace(dirty, "-", ".", 1), nil
}

// debianVersion returns the version in dpkg's syntax, in which ~ marks a pre-release.
func (r release) debianVersion() string { return strings.ReplaceAll(r.version, "-", "~") }
