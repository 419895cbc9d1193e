package cli

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"regexp"
	"runtime/debug"
	"strings"
	"sync"
	"time"

	"github.com/alecthomas/kong"
	"github.com/cespare/xxhash/v2"

	"muster/internal/version"
)

// minNATSVersion is the oldest nats-server version that Muster supports.
const minNATSVersion = "2.12.1"

// Version is the --version flag.
type Version bool

// BeforeReset is a kong hook that runs when the flag is present. It prints the version and exits.
func (Version) BeforeReset(k *kong.Kong) error {
	fmt.Fprintf(k.Stdout, "%s\nneeds nats-server %s or later\n", currentRelease().text, minNATSVersion)
	k.Exit(OK)
	return nil
}

// Build returns an identifier of this build, usually the git revision. It contains only characters
// that are valid in SemVer build metadata.
func Build() string { return currentRelease().id }

// Release returns the program's version as SemVer. The same version appears in --version, in the
// NATS micro services and in the OS packages.
func Release() string { return currentRelease().version }

// release identifies a build of Muster.
type release struct {
	id      string // returned by Build
	version string // returned by Release
	text    string // printed by --version
}

// packaged is the version of the OS package that this binary was built for, or "". The packaging
// tool in deploy/pack sets this variable by name, with the linker's -X flag.
var packaged string

// currentRelease returns the release of the running binary.
var currentRelease = sync.OnceValue(func() release {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = &debug.BuildInfo{}
	}
	info.Main.Version = cmp.Or(packaged, info.Main.Version)
	return releaseOf(info, programDigest)
})

// invalidMetadataChars matches characters that SemVer does not allow in build metadata.
var invalidMetadataChars = regexp.MustCompile(`[^0-9A-Za-z.-]+`)

// releaseOf derives a release from the build information that the go command embeds in a binary. If
// info has neither a git revision nor a module version, as in a build outside the repository, the
// build is identified by digest, which returns a hash of the executable.
func releaseOf(info *debug.BuildInfo, digest func() string) release {
	settings := map[string]string{}
	for _, s := range info.Settings {
		settings[s.Key] = s.Value
	}
	tagged := strings.TrimPrefix(info.Main.Version, "v")
	revision, dirty := settings["vcs.revision"], settings["vcs.modified"] == "true"
	// Ignore Go's placeholder versions for an untagged build.
	if tagged == "(devel)" || revision != "" && strings.HasPrefix(tagged, "0.0.0-") {
		tagged = ""
	}
	r := release{id: revision[:min(len(revision), 12)], version: tagged}
	switch {
	case revision != "":
		committed, _ := time.Parse(time.RFC3339, settings["vcs.time"]) // Go always records the time with the revision
		r.version = cmp.Or(tagged, version.Untagged(r.id, committed, dirty))
		r.text = fmt.Sprintf(" (revision %s of %s", revision, settings["vcs.time"])
		if dirty {
			r.id += ".modified"
			r.text += ", with changes"
		}
		r.text += ")"
	case tagged != "":
		r.id = invalidMetadataChars.ReplaceAllString(tagged, ".")
	default:
		r.id = "program." + digest()
		r.version = version.Base + "+" + r.id
	}
	r.text = "muster " + r.version + r.text + ", " + cmp.Or(info.GoVersion, "unknown Go")
	return r
}

// programDigest returns 12 hex digits of a hash of the running executable, or "unknown" if the file
// cannot be read. The hash only tells builds apart, and SHA-256 would delay each start by up to 0.2 s.
func programDigest() string {
	const unknown = "unknown"
	path, err := os.Executable()
	if err != nil {
		return unknown
	}
	f, err := os.Open(path)
	if err != nil {
		return unknown
	}
	defer f.Close() //nolint:errcheck // the file is only read
	sum := xxhash.New()
	if _, err := io.Copy(sum, f); err != nil {
		return unknown
	}
	return fmt.Sprintf("%x", sum.Sum(nil)[:6])
}
