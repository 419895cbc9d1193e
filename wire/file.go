package wire

import "time"

// This file defines the messages of files and secrets. A hive fetches those that an agent's config
// refers to before it starts the agent.

// Names of the two functions and their buckets.
const (
	File          = "file"
	Secret        = "secret"
	BucketFiles   = "muster_files"   // <sha256>: a file's size and upload progress; also its chunks
	BucketSecrets = "muster_secrets" // <secret>: the secret's versions; also their values
)

// Size limits, in bytes.
const (
	FileMax   = 1 << 30
	FileChunk = 512 << 10 // the size of every chunk of a file but the last
	FilePart  = 64 << 10  // the size of every part of a chunk but the last, for uploads on slow links
	SecretMax = 64 << 10
)

// Raw is a request or reply body that is sent as it is, instead of as JSON. It has at most
// [FileChunk] bytes. An error reply to such a request is JSON, and has [HeaderErrorCode].
type Raw []byte

// FileBegin is the request body of file.begin.<sha256>.
type FileBegin struct {
	Size int64 `json:"size"`
	// Name labels the file in file.list. It has at most 255 bytes. Older replicas reject it.
	Name string `json:"name,omitzero"`
}

// FileStatus describes a stored file. It is the reply to file.begin, file.put and file.status.
type FileStatus struct {
	SHA256 string `json:"sha256"`
	Size   int64  `json:"size"`
	// Received is the number of bytes uploaded. The next chunk has the index Received / FileChunk.
	Received int64 `json:"received"`
	Complete bool  `json:"complete"` // all bytes are stored, and they have this digest
	// UnusedSince is when Muster found that no config refers to the file. It deletes the file a day later,
	// or when an upload needs the space.
	UnusedSince time.Time `json:"unused_since,omitzero"`
	// Name is from [FileBegin], or else the file's path in a config that has used it.
	Name string `json:"name,omitzero"`
	// UsedBy names some of the apps, agents and rollouts that keep the file. Only file.list sets it.
	UsedBy string `json:"used_by,omitzero"`
}

// Files is the reply to file.list: one page of files.
type Files struct {
	Files []FileStatus `json:"files"`
	Next  string       `json:"next"` // [Page.After] for the next page; "" on the last page
}

// FileRemove is the request body of file.remove.
type FileRemove struct {
	Force bool `json:"force,omitzero"` // remove the file even if it is in use
}

// FileRemoved is the reply to file.remove.
type FileRemoved struct {
	SHA256  string `json:"sha256"`
	Changed bool   `json:"changed"` // false if there was no such file
}

// SecretChanged is the reply to secret.set and secret.remove.
type SecretChanged struct {
	Secret  string `json:"secret"`
	Version string `json:"version"` // the newest version; "" after a removal
	Changed bool   `json:"changed"`

	Outdated *SecretUsers `json:"outdated,omitzero"` // as in [SecretLine]
	Warning  string       `json:"warning,omitzero"`  // as in [SecretLine]
}

// SecretUsers names up to ten of the apps and agents that use an older version of a secret.
type SecretUsers struct {
	Apps   []string `json:"apps"`
	Agents []string `json:"agents"`        // as hive/agent: those that are declared up and belong to no app
	More   int      `json:"more,omitzero"` // the number of further users
}

// SecretQuery is the request body of secret.list.
type SecretQuery struct {
	Names []string `json:"names,omitzero"` // list only these secrets, as far as they exist
	After string   `json:"after,omitempty" empty:"from the beginning"`
	Limit int      `json:"limit,omitempty"`
}

// Secrets is the reply to secret.list: one page of secrets, without their values.
type Secrets struct {
	Secrets []SecretLine `json:"secrets"`
	Next    string       `json:"next"` // [SecretQuery.After] for the next page; "" on the last page
}

// SecretLine describes the newest version of a secret.
type SecretLine struct {
	Secret  string    `json:"secret"`
	Version string    `json:"version"` // random, so that it reveals nothing about the value
	Set     time.Time `json:"set"`
	By      string    `json:"by"`
	Error   Code      `json:"error_code,omitempty"` // [CorruptRecord] if the record is unreadable, or [SecretNotFound] if the value is

	Outdated *SecretUsers `json:"outdated,omitzero"` // the users of older versions; nil if none are known
	Warning  string       `json:"warning,omitzero"`  // describes Outdated, or says why it is unknown
}
