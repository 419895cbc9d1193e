package machine

import (
	"fmt"
	"slices"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/functions/join/quorum"
	"muster/runtime/store"
	"muster/wire"
)

// State is how far a rack has come. The zero value is no state.
type State string

// The states of a rack, in order, each with its exits.
const (
	Uninitialized         State = "uninitialized"            // no record; start or initialize → requested
	Requested             State = "requested"                // → starting, or invalid_membership_size
	Starting              State = "starting"                 // a sled answers → trust_quorum_reconfigure
	Reconfiguring         State = "trust_quorum_reconfigure" // the coordinator has a configuration → preparing; is silent → starting
	Preparing             State = "trust_quorum_preparing"   // all have acked → committing; the coordinator is silent → starting
	Committing            State = "trust_quorum_committing"  // all have committed → start_sled_agents
	StartingAgents        State = "start_sled_agents"        // all have started → configuring_network
	ConfiguringNetwork    State = "configuring_network"      // all have written → awaiting_completion, completed or initialized
	AwaitingCompletion    State = "awaiting_completion"      // complete → completed; another config → configuring_network
	Completed             State = "completed"                // the end
	Initialized           State = "initialized"              // the end of initialize
	Failed                State = "failed"                   // reset is the only way out
	InvalidMembershipSize State = "invalid_membership_size"  // start with other peers → requested
	AwaitingConfirmation  State = "awaiting_confirmation"    // of a trial: confirm → configuring_network; its time is up → the end
)

// Ways to bring a rack in. They exclude each other until reset.
const (
	ByJoin       = "join"
	ByInitialize = "initialize"
)

// Record is all that is known of a rack; it holds no secret. It is the state that status shows, the event that others
// see and the driver's work item in one.
type Record struct {
	Kind       string           `json:"kind"`
	ID         string           `json:"id"`               // of the operation, a UUID
	RackID     string           `json:"rack_id"`          // what sleds know the rack by, a UUID
	State      State            `json:"state"`            // while there is a Change, how far that is: see Shown
	Message    string           `json:"message,omitzero"` // of failed and invalid_membership_size
	Peers      []wire.Baseboard `json:"peers"`            // wanted, in baseboard order
	Known      []wire.Baseboard `json:"known"`            // every sled that was ever asked, for reset
	Since      uint64           `json:"since,omitzero"`   // revision that named the peers; 0: the present one
	RackSubnet string           `json:"rack_subnet"`

	Accepted  uint64  `json:"generation"`                    // of the network config that counts
	Written   uint64  `json:"written_generation,omitzero"`   // the last one that every sled has written
	Sealed    bool    `json:"sealed,omitzero"`               // complete was accepted: no config is taken any more
	Completed *uint64 `json:"completed_generation,omitzero"` // what complete answers, for ever
	Resetting bool    `json:"resetting,omitzero"`

	Epoch         uint64                `json:"epoch,omitzero"` // the highest ever begun
	LastCommitted *uint64               `json:"last_committed_epoch,omitzero"`
	Coordinator   *wire.Baseboard       `json:"coordinator,omitzero"`
	Failures      []failure             `json:"failures,omitzero"`     // of coordinators, since one last made a configuration
	Told          bool                  `json:"told,omitzero"`         // the coordinator took the epoch on
	SilentSince   *time.Time            `json:"silent_since,omitzero"` // the coordinator
	Config        *quorum.Configuration `json:"config,omitzero"`       // of Epoch; set once
	Acked         []wire.Baseboard      `json:"acked_prepares,omitzero"`
	Committed     []wire.Baseboard      `json:"committed,omitzero"`
	Sleds         []Sled                `json:"sleds,omitzero"`   // fixed before the first is started
	Network       []wire.Baseboard      `json:"network,omitzero"` // have written Accepted
	Again         bool                  `json:"again,omitzero"`   // all had, and are asked once more
	Lost          []wire.Baseboard      `json:"lost,omitzero"`    // have said since that they lost it
	Problems      []sledProblem         `json:"problems,omitzero"`

	Change     *Change           `json:"change,omitzero"`
	LastChange *wire.RackChanged `json:"last_change,omitzero"`
	Turn       uint64            `json:"turn,omitzero"`             // rises whenever a change begins or is replaced
	Tried      uint64            `json:"tried_generation,omitzero"` // the highest that was ever on trial
	Subnets    int               `json:"subnets,omitzero"`          // how many were ever given; 0: one to each of Sleds
	Expunged   []wire.Baseboard  `json:"expunged,omitzero"`         // were left out, and are to forget the rack
	Left       []wire.Baseboard  `json:"left,omitzero"`             // were left out before; told again should they come back
	Hives      []Hive            `json:"hives,omitzero"`

	Rest map[string]jsontext.Value `json:",embed"` // members that we do not know
}

// Sled is one sled's agent.
type Sled struct {
	Baseboard wire.Baseboard `json:"baseboard_id"`
	ID        string         `json:"sled_id"`
	Subnet    wire.Subnet    `json:"sled_subnet"`
	Started   bool           `json:"started"`
	LastError string         `json:"last_error,omitzero"`
}

// sledProblem is what stands against a sled now.
type sledProblem struct {
	Baseboard wire.Baseboard `json:"baseboard"`
	Problem   string         `json:"problem"`
}

// failure is a sled that did not do as a coordinator.
type failure struct {
	sledProblem
	Times int `json:"times"`
}

// Codec stores records.
var Codec = store.Codec[*Record]{
	New:    func() *Record { return &Record{} },
	Decode: decodeRecord,
	Encode: encodeRecord,
	Clone:  (*Record).Clone,
	Alone:  true, // else who asks for the accepted config is told the generation of a correction that comes with it
}

func decodeRecord(value []byte) (*Record, error) {
	r := &Record{}
	if err := json.Unmarshal(value, r); err != nil {
		return nil, fmt.Errorf("decode rack record: %w", err)
	}
	if !r.State.known() {
		return nil, fmt.Errorf("decode rack record: it has no state that is known")
	}
	if c := r.Change; c != nil {
		if r.State != r.end() || !c.valid() || r.LastCommitted == nil {
			return nil, fmt.Errorf("decode rack record: it has no change that is known")
		}
		r.State, c.State = c.State, ""
	}
	if r.State == AwaitingCompletion && r.Sealed { // see Completing
		r.State = ConfiguringNetwork
	}
	if what := r.lacks(); what != "" {
		return nil, fmt.Errorf("decode rack record: it is in %s without %s", r.State, what)
	}
	return r, nil
}

// lacks names a member that a record needs in its state and does not have, as one written by hand; "" for none.
func (r *Record) lacks() string {
	in := func(states ...State) bool { return slices.Contains(states, r.State) }
	switch {
	case len(r.Peers) == 0 && in(Requested, Starting, Reconfiguring, Preparing, Committing, StartingAgents, ConfiguringNetwork):
		return "peers"
	case r.LastCommitted == nil && len(r.Expunged)+len(r.Left) > 0:
		return "last_committed_epoch"
	case r.Coordinator == nil && in(Reconfiguring, Preparing):
		return "coordinator"
	case r.Config == nil && in(Preparing, Committing):
		return "config"
	case len(r.Sleds) == 0 && in(StartingAgents):
		return "sleds"
	}
	return ""
}

func encodeRecord(r *Record) []byte {
	if r.Change != nil {
		stored, c := *r, *r.Change
		stored.State, c.State, stored.Change = r.end(), r.State, &c
		r = &stored
	}
	if r.Completing() {
		stored := *r
		stored.State = AwaitingCompletion
		r = &stored
	}
	b, err := json.Marshal(r, json.Deterministic(true))
	if err != nil {
		panic(fmt.Sprintf("encode rack record: %v", err)) // only types that can be encoded, and members that were decoded
	}
	return b
}

// States are those that a record may be in.
var States = []State{
	Requested, Starting, Reconfiguring, Preparing, Committing, StartingAgents, ConfiguringNetwork,
	AwaitingCompletion, Completed, Initialized, Failed, InvalidMembershipSize,
}

func (s State) known() bool { return slices.Contains(States, s) }

// Clone copies what is changed in place.
func (r *Record) Clone() *Record {
	c := *r
	c.Peers, c.Known = slices.Clone(r.Peers), slices.Clone(r.Known)
	c.Acked, c.Committed, c.Network, c.Lost = slices.Clone(r.Acked), slices.Clone(r.Committed), slices.Clone(r.Network), slices.Clone(r.Lost)
	c.Sleds, c.Problems, c.Failures = slices.Clone(r.Sleds), slices.Clone(r.Problems), slices.Clone(r.Failures)
	c.Hives = slices.Clone(r.Hives)
	if r.Change != nil {
		c.Change = new(*r.Change)
	}
	return &c
}

// Exists tells whether there is a record at all.
func (r *Record) Exists() bool { return r.State != "" }

// missing lists those of all that are not in done.
func missing(all, done []wire.Baseboard) []wire.Baseboard {
	var out []wire.Baseboard
	for _, b := range all {
		if !slices.Contains(done, b) {
			out = append(out, b)
		}
	}
	return out
}

// both lists those of all that are in some, too.
func both(all, some []wire.Baseboard) []wire.Baseboard { return missing(all, missing(all, some)) }

// either lists those that are in a or b.
func either(a, b []wire.Baseboard) []wire.Baseboard { return slices.Concat(a, missing(b, a)) }
