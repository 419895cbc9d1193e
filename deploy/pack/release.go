package main

import (
	"fmt"
	"regexp"
	"strings"
	"time"

	"muster/internal/version"
)

// release is what is packed.
type release struct {
	version string    // SemVer
	time    time.Time // of the commit, and so of all files
}

func checkedOut() (r release, err error) {
	described, err := output(nil, "git", "describe", "--tags", "--match=v[0-9]*", "--long", "--always", "--dirty", "--abbrev=12")
	if err != nil {
		return r, err
	}
	committed, err := output(nil, "git", "log", "-1", "--no-show-signature", "--format=%cI")
	if err != nil {
		return r, err
	}
	if r.time, err = time.Parse(time.RFC3339, strings.TrimSpace(committed)); err != nil {
		return r, err
	}
	r.version, err = versionOf(strings.TrimSpace(described), r.time)
	return r, err
}

var description = regexp.MustCompile(`^(?:v(\d+\.\d+\.\d+(?:-[0-9A-Za-z.-]+)?)-(\d+)-g)?([0-9a-f]+)(-dirty)?$`)

// versionOf reads what git describes. Only a clean checkout of a tag has that tag's version; later ones sort behind it for dpkg.
func versionOf(described string, committed time.Time) (string, error) {
	m := description.FindStringSubmatch(described)
	if m == nil {
		return "", fmt.Errorf("git describes this commit as %s; its tag must be as v1.2.3 or v1.2.3-rc.1", described)
	}
	tag, since, commit, dirty := m[1], m[2], m[3], m[4]
	if since == "0" && dirty == "" {
		return tag, nil
	}
	if tag == "" {
		return version.Untagged(commit, committed, dirty != ""), nil
	}
	return tag + "+" + since + ".g" + commit + strings.Replace(dirty, "-", ".", 1), nil
}

// debian is the version for dpkg, where ~ sorts before the release.
func (r release) debian() string { return strings.ReplaceAll(r.version, "-", "~") }
