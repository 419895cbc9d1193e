package wire

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
)

// State is what an agent should do.
type State string

// States. Destroyed is terminal: only create brings the name back.
const (
	Up        State = "up"
	Offline   State = "offline"
	Paused    State = "paused"
	Destroyed State = "destroyed"
)

// States lists every state.
func States() []State { return []State{Up, Offline, Paused, Destroyed} }

// Valid tells whether s is in the list.
func (s State) Valid() bool {
	switch s {
	case Up, Offline, Paused, Destroyed:
		return true
	case StateUnknown:
	}
	return false
}

// Agent is what one agent should do.
type Agent struct {
	State  State  `json:"state,omitempty" jsonschema:"enum=up,enum=offline,enum=paused,enum=destroyed"` // in a request with Config or Patch: "" keeps the stored state
	Config Config `json:"config,omitzero"`                                                              // in a request: "" keeps what is stored, {} removes it
	Patch  Config `json:"patch,omitzero"`                                                               // in a request, instead of Config: a JSON Merge Patch (RFC 7396) of the stored config
}

// Config is what an agent is told of itself: a JSON object, kept as it was written. "" is none.
type Config string

// Limits of configs, in bytes of what is stored.
const (
	ConfigMax      = 8 << 10
	ConfigsPerHive = 64 << 10 // destroyed agents do not count
)

// NoConfig removes a config.
const NoConfig Config = "{}"

// Hash is a short mark of a config, by which a hive says which one it follows: the first eight hexadecimal digits of the SHA-256 of the
// bytes that stand in the record. It is "" for none. Where there is no room for more, an agent in a report has its state and this.
func (c Config) Hash() string {
	if c == "" || c == NoConfig {
		return ""
	}
	sum := sha256.Sum256([]byte(c))
	return hex.EncodeToString(sum[:4])
}

// MarshalJSON writes a config as the object that it is.
func (c Config) MarshalJSON() ([]byte, error) {
	if c == "" {
		return []byte(NoConfig), nil
	}
	return []byte(c), nil
}

// UnmarshalJSON takes an object as it is written.
func (c *Config) UnmarshalJSON(b []byte) error {
	switch {
	case string(b) == "null":
		*c = ""
	case len(b) == 0 || b[0] != '{':
		return errors.New("a config must be " + c.JSONKind())
	default:
		*c = Config(b)
	}
	return nil
}

// JSONKind tells what a member of this type must be.
func (Config) JSONKind() string { return "an object" }

// Replaces is a member of an agent in a hive's record, beside "state", that no reply shows: it was created over a destroyed
// one, in the revision after this one. What a hive has of the name from that revision or before is the former agent's, and destroyed first.
const Replaces = "replaces"

// ReplyBrief as "reply" leaves "agents" out of the reply.
const ReplyBrief = "brief"

// Set is the body of declare.set and declare.create.
type Set struct {
	State      State   `json:"state,omitempty" jsonschema:"enum=up,enum=offline,enum=paused,enum=destroyed"` // of set with Config or Patch: "" keeps the stored state
	Config     Config  `json:"config,omitzero"`                                                              // "": what is stored stays; {} removes it
	Existing   bool    `json:"existing,omitzero"`                                                            // of set: only if the agent is declared
	IfRevision *uint64 `json:"if_revision,omitempty"`                                                        // only if the hive is at this revision; 0: only if it is not declared
	Reply      string  `json:"reply,omitempty" jsonschema:"enum=brief"`
	Patch      Config  `json:"patch,omitzero"` // of set, instead of Config: see [Agent.Patch]
}

// Apply is the body of declare.apply.
type Apply struct {
	Agents     map[string]*Agent `json:"agents"`
	DryRun     bool              `json:"dry_run,omitempty"`
	Existing   bool              `json:"existing,omitzero"` // only if all of them are declared
	IfRevision *uint64           `json:"if_revision,omitempty"`
	Reply      string            `json:"reply,omitempty" jsonschema:"enum=brief"`
}

// Declaration is the reply of declare's set, create, apply and view: the record at that revision.
type Declaration struct {
	Hive     string           `json:"hive"`
	Revision uint64           `json:"revision"` // opaque, only increasing; 0: not declared
	Changed  bool             `json:"changed"`
	Added    []string         `json:"added,omitempty"` // what was not declared before
	Agents   map[string]Agent `json:"agents,omitempty"`
}

// Page is the body of every list.
type Page struct {
	After string `json:"after,omitempty" empty:"from the beginning"` // names behind this one; "" from the beginning
	Limit int    `json:"limit,omitempty"`                            // 1 to 1000, default 1000; a page may be shorter to fit a message
}

// Limits of a page.
const (
	PageDefault = 1000
	PageMax     = 1000
)

// Hives is the reply of declare.list.
type Hives struct {
	Hives []HiveLine `json:"hives"`
	Next  string     `json:"next"` // the next page's "after"; "" on the last
}

// HiveLine is one hive of a list.
type HiveLine struct {
	Hive     string `json:"hive"`
	Revision uint64 `json:"revision"`
	Agents   int    `json:"agents"`
	Error    Code   `json:"error_code,omitempty"` // CorruptRecord: the record cannot be read
}
