package assets

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"io"
	"os"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
)

// manifest records what is installed. It is streamed, because it lists every file of a shipped directory.
type manifest struct {
	Paths map[string]string `json:"paths"` // the key of each file in the agent's directory
	Keys  []string          `json:"keys"`  // all keys of the cache's entries, including those of variables
	// Rendered lists the paths of the files that were made from templates, and so may contain secrets.
	Rendered []string `json:"rendered,omitempty"`
	Moved    []move   `json:"moved,omitempty"`
}

// manifestOptions turns off a check that would keep a copy of every path.
var manifestOptions = json.JoinOptions(json.Deterministic(true), jsontext.AllowDuplicateNames(true))

// decodeManifest returns the zero value if the manifest is unreadable. Files are then left behind or moved
// aside, which loses nothing.
func decodeManifest[T any](c Cache) (m T) {
	f, err := os.Open(c.path(manifestName))
	if err != nil {
		return m
	}
	defer f.Close() //nolint:errcheck // read-only file
	if json.UnmarshalRead(f, &m, manifestOptions) != nil {
		return *new(T)
	}
	return m
}

func (c Cache) readManifest() manifest {
	m := decodeManifest[manifest](c)
	if m.Paths == nil {
		return manifest{Paths: map[string]string{}}
	}
	return m
}

// installedKeys returns the manifest's Keys, without decoding its paths.
func (c Cache) installedKeys() []string {
	return decodeManifest[struct {
		Keys []string `json:"keys"`
	}](c).Keys
}

// writeManifest ignores failures, because a full disk must not prevent a start.
func (c Cache) writeManifest(m manifest) {
	encode := func(w io.Writer) error { return json.MarshalWrite(w, m, manifestOptions) }
	if sum := sha256.New(); encode(sum) != nil || hex.EncodeToString(sum.Sum(nil)) == c.digests.ofPath(c.path(manifestName)) {
		return
	}
	if f, err := os.OpenFile(c.path(manifestName+partialSuffix), os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600); err == nil && cmp.Or(encode(f), f.Close()) == nil {
		_ = os.Rename(f.Name(), c.path(manifestName))
	}
}
