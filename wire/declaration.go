package wire

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
)

// This file defines declarations and the requests that change them. A destroyed agent still counts
// as declared.

// State is the desired or reported state of an agent.
type State string

// States that can be declared for an agent.
const (
	Up        State = "up"        // running
	Offline   State = "offline"   // stopped, with its data retained
	Paused    State = "paused"    // suspended
	Destroyed State = "destroyed" // stopped, with its data deleted; final until the next declare.create
)

// States returns all states that can be declared.
func States() []State { return []State{Up, Offline, Paused, Destroyed} }

// Valid reports whether s is one of [States].
func (s State) Valid() bool {
	switch s {
	case Up, Offline, Paused, Destroyed:
		return true
	case StateUnknown: // It can be reported but not declared. The case is listed for the linter.
	}
	return false
}

// Agent is the desired state and config of one agent. In a request, it describes a change to them.
type Agent struct {
	// State may be empty in a request that has Config or Patch. The stored state is then unchanged.
	State State `json:"state,omitempty" jsonschema:"enum=up,enum=offline,enum=paused,enum=destroyed"`
	// Config, in a request, replaces the stored config. "" leaves the stored config unchanged, and
	// [NoConfig] removes it.
	Config Config `json:"config,omitzero"`
	// Patch is a JSON Merge Patch (RFC 7396) of the stored config. It is used only in requests, as
	// an alternative to Config.
	Patch Config `json:"patch,omitzero"`
}

// Config is an agent's configuration: the text of a JSON object, such as {"command":["./web"]}. The
// hive interprets it. The empty string means that there is no config. A config is not secret: it is
// visible to every user who may read declarations or the events that announce their changes.
type Config string

// Size limits of configs as stored, in bytes.
const (
	ConfigMax      = 8 << 10  // one agent's config
	ConfigsPerHive = 64 << 10 // all configs of a hive, except those of destroyed agents
)

// NoConfig, sent as an agent's config in a request, removes the stored config.
const NoConfig Config = "{}"

// Hash returns the first eight hexadecimal digits of the SHA-256 of the config's stored bytes, or
// "" if there is no config. A hive reports this hash to show which config an agent has; see
// [ReportAgent.ConfigHash].
func (c Config) Hash() string {
	if c == "" || c == NoConfig {
		return ""
	}
	sum := sha256.Sum256([]byte(c))
	return hex.EncodeToString(sum[:4])
}

// MarshalJSON encodes the config as a JSON object instead of a string. An empty config becomes {}.
func (c Config) MarshalJSON() ([]byte, error) {
	if c == "" {
		return []byte(NoConfig), nil
	}
	return []byte(c), nil
}

// UnmarshalJSON stores the text of a JSON object verbatim. It decodes null as the empty config, and
// rejects every other JSON value.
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

// JSONKind describes the expected JSON value, for error messages of the form "… must be an
// object".
func (Config) JSONKind() string { return "an object" }

// Replaces is the name of a JSON field of an agent in the stored declaration. Replies omit the
// field. The value N means that the agent was created in place of a destroyed agent of the same
// name, and that N was the declaration's last revision before that. Before the hive starts the new
// agent, it destroys any agent of that name, with its data, that dates from revision N or earlier.
const Replaces = "replaces"

// ReplyBrief, as the Reply field of a request, omits [Declaration.Agents] from the reply.
const ReplyBrief = "brief"

// Set is the request body of declare.set, which adds or changes one agent, and of declare.create,
// which declares an agent only if it is absent or destroyed.
type Set struct {
	// State is the desired state. In declare.set it may be empty if Config or Patch is given; the
	// stored state is then unchanged.
	State State `json:"state,omitempty" jsonschema:"enum=up,enum=offline,enum=paused,enum=destroyed"`
	// Config replaces the stored config. "" leaves it unchanged, and [NoConfig] removes it.
	Config Config `json:"config,omitzero"`
	// Existing makes declare.set fail instead of adding the agent if it is not declared.
	Existing bool `json:"existing,omitzero"`
	// IfRevision, if not nil, makes the request fail with [RevisionMismatch] unless the declaration
	// is at that revision. 0 requires that the hive is not declared yet.
	IfRevision *uint64 `json:"if_revision,omitempty"`
	// Reply is "" or [ReplyBrief].
	Reply string `json:"reply,omitempty" jsonschema:"enum=brief"`
	// Patch is an alternative to Config, for declare.set only; see [Agent.Patch].
	Patch Config `json:"patch,omitzero"`
}

// Apply is the request body of declare.apply, which adds or changes several agents of one hive
// atomically. Agents that it does not name are unchanged.
type Apply struct {
	Agents     map[string]*Agent `json:"agents"`                // by agent name
	DryRun     bool              `json:"dry_run,omitempty"`     // return the result, but store nothing
	Existing   bool              `json:"existing,omitzero"`     // fail if any of the agents is not declared
	IfRevision *uint64           `json:"if_revision,omitempty"` // see [Set.IfRevision]
	// Reply is "" or [ReplyBrief].
	Reply string `json:"reply,omitempty" jsonschema:"enum=brief"`
}

// Declaration is the desired state of all agents of one hive at one revision. It is the
// reply to declare.set, declare.create, declare.apply and declare.view.
type Declaration struct {
	Hive     string           `json:"hive"`
	Revision uint64           `json:"revision"`         // increasing, but not consecutive; 0 if not declared
	Changed  bool             `json:"changed"`          // whether the request changed the declaration
	Added    []string         `json:"added,omitempty"`  // agents that were not declared before the request
	Agents   map[string]Agent `json:"agents,omitempty"` // by agent name; omitted with [ReplyBrief]
}

// Page is the request body of a paginated list. The zero value requests the first page.
type Page struct {
	// After is the Next field of the previous reply, or "" for the first page. The tag "empty"
	// makes Muster's strict decoder accept "" here, and documents its meaning.
	After string `json:"after,omitempty" empty:"from the beginning"`
	// Limit is the maximum number of entries, up to [PageMax]; 0 means [PageDefault]. A page may be
	// shorter so that it fits in one NATS message.
	Limit int `json:"limit,omitempty"`
}

// Default and maximum of [Page.Limit].
const (
	PageDefault = 1000
	PageMax     = 1000
)

// Hives is the reply to declare.list: one page of declared hives.
type Hives struct {
	Hives []HiveLine `json:"hives"`
	Next  string     `json:"next"` // the request's After for the next page; "" on the last page
}

// HiveLine is one entry of [Hives].
type HiveLine struct {
	Hive     string `json:"hive"`
	Revision uint64 `json:"revision"`             // of the hive's declaration
	Agents   int    `json:"agents"`               // number of declared agents
	Error    Code   `json:"error_code,omitempty"` // [CorruptRecord] if the hive's stored data is unreadable
}
