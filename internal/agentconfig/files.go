package agentconfig

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

const (
	filesField = "files"
	// ReservedPrefix begins the names of the hive's temporary files in an agent's directory.
	ReservedPrefix = ".muster-"
	maxPathLen     = 255
)

// SecretRef refers to one version of a secret. Muster sets Version when it stores the config, so
// that later changes of the secret do not affect the agent.
type SecretRef struct {
	Name    string `json:"secret,omitzero"`
	Version string `json:"version,omitzero"`
}

// File is one entry of the field "files". Its contents come from exactly one of Text, Template,
// SHA256 and Secret.
type File struct {
	Path       string // relative to the agent's directory
	Text       *string
	Template   *string // see [Render]
	SHA256     string  // of a file that the file function stores
	Size       int64   // of that file
	Secret     SecretRef
	Executable bool
	Directory  bool // the stored file is a tar archive, whose entries are placed below Path
}

// fileEntry is the JSON form of a [File].
type fileEntry struct {
	SecretRef
	From       *string `json:"from,omitzero"` // only in the input of muster apply
	Text       *string `json:"text,omitzero"`
	Template   *string `json:"template,omitzero"`
	Directory  bool    `json:"directory,omitzero"`
	SHA256     string  `json:"sha256,omitzero"`
	Size       *int64  `json:"size,omitzero"`
	Executable bool    `json:"executable,omitzero"`
}

// ValidDigest reports whether text is a SHA-256 digest in lower-case hexadecimal.
func ValidDigest(text string) bool {
	return len(text) == hex.EncodedLen(sha256.Size) && strings.Trim(text, "0123456789abcdef") == ""
}

// HasAssets reports whether a hive must fetch or write anything before it can start the agent.
func (s Spec) HasAssets() bool { return len(s.Files)+len(s.EnvSecrets)+len(s.EnvServices) > 0 }

func (s *Spec) parseFiles(value jsontext.Value) error {
	entries, err := decode(wire.Config(value))
	if err != nil {
		return &Error{filesField, "must be an object"}
	}
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		field := filesField + "." + name
		if err := checkPath(field, name, entries); err != nil {
			return err
		}
		file, err := s.parseFile(field, entries[name])
		if err != nil {
			return err
		}
		file.Path = name
		s.Files = append(s.Files, file)
		s.require(wire.FeatureFiles)
	}
	if s.Files != nil && s.Dir != "" {
		return &Error{filesField, `cannot be combined with "dir": files are placed in the agent's own directory`}
	}
	return nil
}

// checkPath rejects a path that is outside the agent's directory, or below a file that is no directory.
func checkPath(field, name string, files object) error {
	isDirectory := func(name string) bool { return string(Field(wire.Config(files[name]), "directory")) == "true" }
	switch {
	case !fs.ValidPath(name) || name == "." && !isDirectory(name) || strings.Contains(name, "\x00"):
		return &Error{field, `must be a path inside the agent's directory, such as bin/web, without "." or ".." elements`}
	case len(name) > maxPathLen:
		return &Error{field, fmt.Sprintf("is a path of more than %d bytes", maxPathLen)}
	case strings.HasPrefix(name, ReservedPrefix):
		return &Error{field, "must not begin with " + ReservedPrefix}
	}
	for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
		if files[dir] != nil && !isDirectory(dir) {
			return &Error{field, "is below another file"}
		}
	}
	return nil
}

func (s *Spec) parseFile(field string, value jsontext.Value) (File, error) {
	const forms = `must have exactly one of "from", "text", "template", "secret" and "sha256" with "size", and optionally "executable":true`
	var e fileEntry
	if json.Unmarshal(value, &e, json.RejectUnknownMembers(true)) != nil {
		return File{}, &Error{field, forms}
	}
	file := File{Text: e.Text, SHA256: e.SHA256, Secret: e.SecretRef, Executable: e.Executable, Template: e.Template, Directory: e.Directory}
	if e.Directory {
		s.require(wire.FeatureDirectories)
	}
	switch {
	case countSet(e.From != nil, e.Text != nil, e.Template != nil, e.SHA256 != "", e.Name != "") != 1, (e.SHA256 != "") != (e.Size != nil), e.Version != "" && e.Name == "":
		return file, &Error{field, forms}
	case e.From != nil:
		return file, &Error{field + ".from", "works only with muster apply; for other commands, use the entry that muster file upload prints"}
	case e.Directory && e.SHA256 == "":
		return file, &Error{field + ".directory", `needs "sha256" and "size"; with muster apply, name the directory in "from"`}
	case e.Directory && e.Executable:
		return file, &Error{field + ".executable", "does not apply to a directory, whose files keep their own executable bits"}
	case e.Template != nil:
		s.require(wire.FeatureTemplates)
		return file, s.checkTemplate(field+".template", *e.Template)
	case e.Name != "":
		return file, s.requireSecret(field, e.SecretRef)
	case e.Text != nil:
		return file, nil
	case !ValidDigest(e.SHA256):
		return file, &Error{field + ".sha256", "must be 64 lower-case hexadecimal digits"}
	case *e.Size < 0 || *e.Size > wire.FileMax:
		return file, &Error{field + ".size", fmt.Sprintf("must be from 0 to %d", wire.FileMax)}
	}
	file.Size = *e.Size
	return file, nil
}

func (s *Spec) requireSecret(field string, ref SecretRef) error {
	if !wire.ValidName(ref.Name) || ref.Version != "" && !wire.ValidName(ref.Version) {
		return &Error{field + ".secret", "and its version must match " + wire.NamePattern}
	}
	s.require(wire.FeatureSecrets)
	return nil
}
