package cli

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"regexp"
	"runtime/debug"
	"strings"
	"sync"
	"time"

	"github.com/alecthomas/kong"

	"muster/internal/version"
)

// natsNeeded is the oldest server that Muster runs on.
const natsNeeded = "2.12.1"

// Version is --version.
type Version bool

// BeforeReset is called by the parser when it meets the flag.
func (Version) BeforeReset(k *kong.Kong) error {
	fmt.Fprintf(k.Stdout, "%s\nneeds nats-server %s or later\n", thisRelease().text, natsNeeded)
	k.Exit(OK)
	return nil
}

// Build tells this build of Muster from others, in the characters of SemVer's build metadata.
func Build() string { return thisRelease().id }

// Release returns the program's version as SemVer. --version, its services and its packages show it.
func Release() string { return thisRelease().version }

// release says which build of Muster this is.
type release struct {
	id      string // as Build has it
	version string // as Release has it
	text    string // for people
}

// packaged is the version of the package that this program is built for. The linker sets it, see deploy/pack.
var packaged string

// thisRelease is the release of this program.
var thisRelease = sync.OnceValue(func() release {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = &debug.BuildInfo{}
	}
	info.Main.Version = cmp.Or(packaged, info.Main.Version)
	return releaseOf(info, programDigest)
})

// unfit is what SemVer has no place for in build metadata.
var unfit = regexp.MustCompile(`[^0-9A-Za-z.-]+`)

// releaseOf reads what the Go command noted in a program. Where it noted neither revision nor version, as in a build without
// the repository, digest tells one program from another.
func releaseOf(info *debug.BuildInfo, digest func() string) release {
	set := map[string]string{}
	for _, s := range info.Settings {
		set[s.Key] = s.Value
	}
	tagged := strings.TrimPrefix(info.Main.Version, "v")
	revision, dirty := set["vcs.revision"], set["vcs.modified"] == "true"
	if tagged == "(devel)" || revision != "" && strings.HasPrefix(tagged, "0.0.0-") { // Go's names for an untagged build
		tagged = ""
	}
	r := release{id: revision[:min(len(revision), 12)], version: tagged}
	switch {
	case revision != "":
		committed, _ := time.Parse(time.RFC3339, set["vcs.time"]) // Go records it with the revision
		r.version = cmp.Or(tagged, version.Untagged(r.id, committed, dirty))
		r.text = fmt.Sprintf(" (revision %s of %s", revision, set["vcs.time"])
		if dirty {
			r.id += ".modified"
			r.text += ", with changes"
		}
		r.text += ")"
	case tagged != "":
		r.id = unfit.ReplaceAllString(tagged, ".")
	default:
		r.id = "program." + digest()
		r.version = version.Base + "+" + r.id
	}
	r.text = "muster " + r.version + r.text + ", " + cmp.Or(info.GoVersion, "unknown Go")
	return r
}

// programDigest is the beginning of the SHA-256 of this program's file.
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
	defer f.Close() //nolint:errcheck // it was read
	sum := sha256.New()
	if _, err := io.Copy(sum, f); err != nil {
		return unknown
	}
	return fmt.Sprintf("%x", sum.Sum(nil)[:6])
}
