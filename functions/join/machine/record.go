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

// State is the stage that a rack has reached in joining a cluster. The zero value means that no
// record exists.
type State string

// The states of a rack, in order. Each comment lists transitions as "event → next state". Start,
// initialize, complete and reset are requests that an operator sends.
const (
	Uninitialized         State = "uninitialized"            // shown if there is no record; start or initialize → requested
	Requested             State = "requested"                // → starting, or invalid_membership_size
	Starting              State = "starting"                 // a coordinator is chosen → trust_quorum_reconfigure
	Reconfiguring         State = "trust_quorum_reconfigure" // the coordinator created the shares → preparing; it failed → starting
	Preparing             State = "trust_quorum_preparing"   // all sleds acked their share → committing; the coordinator failed → starting
	Committing            State = "trust_quorum_committing"  // all sleds committed → start_sled_agents
	StartingAgents        State = "start_sled_agents"        // all agents started → configuring_network
	ConfiguringNetwork    State = "configuring_network"      // all sleds wrote the config → awaiting_completion, completed or initialized
	AwaitingCompletion    State = "awaiting_completion"      // complete request → completed; new config → configuring_network
	Completed             State = "completed"                // final state of a join
	Initialized           State = "initialized"              // final state of an initialization
	Failed                State = "failed"                   // only a reset leaves this state
	InvalidMembershipSize State = "invalid_membership_size"  // not 3 to 32 peers; a start request with a corrected list → requested
	AwaitingConfirmation  State = "awaiting_confirmation"    // a new config is on trial: confirmed → configuring_network; timeout → final state
)

// Values of Record.Kind. A rack cannot switch between them without a reset.
const (
	ByJoin       = "join"       // the rack joins an existing cluster; ends with a complete request
	ByInitialize = "initialize" // the rack is set up on its own
)

// Record is the stored state of a rack. Each revision is also published as an event and queued as a
// work item, so a record must not contain secrets. Network configs are stored separately and are
// referenced by generation.
type Record struct {
	Kind    string           `json:"kind"`             // ByJoin or ByInitialize
	ID      string           `json:"id"`               // UUID of the join or initialization
	RackID  string           `json:"rack_id"`          // UUID by which sleds identify the rack
	State   State            `json:"state"`            // the rack's state or, while Change is set, the change's; see encodeRecord
	Message string           `json:"message,omitzero"` // explains Failed and InvalidMembershipSize
	Peers   []wire.Baseboard `json:"peers"`            // desired members, sorted
	// Known lists the peers of current and past epochs, except removed sleds that have erased their
	// state. A reset contacts all of them.
	Known []wire.Baseboard `json:"known"`
	// Unseen lists the sleds in Known that have never responded, such as a mistyped one. They hold no
	// share of a committed epoch, so a correction that drops them also removes them from Known.
	Unseen []wire.Baseboard `json:"unseen,omitzero"`
	// Since is the revision of this record that last added a peer. 0 stands for the revision that
	// holds this value, whose number is unknown before the write. If two racks list the same sled,
	// the rack with the lower revision gets the sled.
	Since      uint64 `json:"since,omitzero"`
	RackSubnet string `json:"rack_subnet"` // IPv6 /56 from which sled subnets are allocated

	Accepted uint64 `json:"generation"`                  // generation of the desired network config; during a trial, the last confirmed one
	Written  uint64 `json:"written_generation,omitzero"` // last generation that every sled has written
	Sealed   bool   `json:"sealed,omitzero"`             // a complete request was accepted, which fixes the join's network config
	// Completed is the generation that complete requests return. It never changes once set.
	Completed *uint64 `json:"completed_generation,omitzero"`
	Resetting bool    `json:"resetting,omitzero"` // a reset has begun

	Epoch uint64 `json:"epoch,omitzero"` // highest epoch ever started
	// LastCommitted is the epoch whose secret the next epoch stores, encrypted under its own new
	// secret.
	LastCommitted *uint64 `json:"last_committed_epoch,omitzero"`
	// Superseded lists the members of LastCommitted while a join works on a later epoch.
	Superseded  []wire.Baseboard      `json:"superseded,omitzero"`
	Coordinator *wire.Baseboard       `json:"coordinator,omitzero"`    // coordinator of Epoch
	Failures    []coordinatorFailure  `json:"failures,omitzero"`       // cleared when a coordinator creates its shares
	Told        bool                  `json:"told,omitzero"`           // the coordinator accepted the request to run Epoch
	SilentSince *time.Time            `json:"silent_since,omitzero"`   // when the coordinator stopped giving usable replies
	Config      *quorum.Configuration `json:"config,omitzero"`         // members and share digests of Epoch; set once per epoch
	Acked       []wire.Baseboard      `json:"acked_prepares,omitzero"` // peers that stored their share of Epoch
	Committed   []wire.Baseboard      `json:"committed,omitzero"`      // peers that committed Epoch
	Sleds       []Sled                `json:"sleds,omitzero"`          // members; stored before any agent is started
	Network     []wire.Baseboard      `json:"network,omitzero"`        // peers that wrote the current network config
	// Again means that all peers acked that config once, and are being sent it a second time to
	// verify that they still have it.
	Again bool `json:"again,omitzero"`
	// Lost lists the peers that, when last sent that config, replied that they had lost their state.
	Lost     []wire.Baseboard `json:"lost,omitzero"`
	Problems []sledProblem    `json:"problems,omitzero"` // per-sled reasons why the rack is blocked

	Change     *Change           `json:"change,omitzero"`      // membership or network change in progress after the join
	LastChange *wire.RackChanged `json:"last_change,omitzero"` // outcome of the previous change
	// Turn is incremented when a change begins or is replaced, so that replies for an older change
	// can be ignored.
	Turn     uint64           `json:"turn,omitzero"`
	Tried    uint64           `json:"tried_generation,omitzero"` // highest generation ever applied on trial
	Subnets  int              `json:"subnets,omitzero"`          // number of sled subnets ever allocated; 0 means len(Sleds)
	Expunged []wire.Baseboard `json:"expunged,omitzero"`         // removed sleds that must still erase their rack state
	// Left lists sleds removed earlier, which must erase their rack state if they reappear.
	Left  []wire.Baseboard `json:"left,omitzero"`
	Hives []Hive           `json:"hives,omitzero"` // the hives that run on member sleds

	Rest map[string]jsontext.Value `json:",embed"` // unknown JSON fields, preserved for newer releases
}

// Sled is a member of the rack, with its assigned ID and subnet and the start status of its agent.
type Sled struct {
	Baseboard wire.Baseboard `json:"baseboard_id"`
	ID        string         `json:"sled_id"`
	Subnet    wire.Subnet    `json:"sled_subnet"`
	Started   bool           `json:"started"`
	LastError string         `json:"last_error,omitzero"`
}

// sledProblem describes why a sled blocks the rack or needs an operator's attention.
type sledProblem struct {
	Baseboard wire.Baseboard `json:"baseboard"`
	Problem   string         `json:"problem"`
}

// coordinatorFailure counts how often a sled failed as coordinator, and holds its latest error.
type coordinatorFailure struct {
	sledProblem
	Times int `json:"times"`
}

// Codec encodes, decodes and copies records for package store.
var Codec = store.Codec[*Record]{
	New:    func() *Record { return &Record{} },
	Decode: decodeRecord,
	Encode: encodeRecord,
	Clone:  (*Record).Clone,
	// Disable write batching, because all requests in a batch get the record that results from the
	// whole batch. A repeated start request could then be given the generation of a concurrent
	// start request with a different config.
	Alone: true,
}

// decodeRecord parses and validates a stored record, and undoes the state mapping of encodeRecord.
func decodeRecord(value []byte) (*Record, error) {
	r := &Record{}
	if err := json.Unmarshal(value, r); err != nil {
		return nil, fmt.Errorf("decode rack record: %w", err)
	}
	if !slices.Contains(States, r.State) {
		return nil, fmt.Errorf("decode rack record: unknown state")
	}
	if c := r.Change; c != nil {
		if r.State != r.finalState() || !c.valid() || r.LastCommitted == nil {
			return nil, fmt.Errorf("decode rack record: invalid change")
		}
		r.State, c.State = c.State, ""
	}
	if r.State == AwaitingCompletion && r.Sealed { // a complete request is in progress; see encodeRecord
		r.State = ConfiguringNetwork
	}
	if field := r.missingField(); field != "" {
		return nil, fmt.Errorf("decode rack record: state %s requires field %s", r.State, field)
	}
	return r, nil
}

// missingField returns the JSON name of a field that the record's state requires but that is not
// set, as can happen after a manual edit. It returns "" if nothing is missing.
func (r *Record) missingField() string {
	inState := func(states ...State) bool { return slices.Contains(states, r.State) }
	switch {
	case len(r.Peers) == 0 && inState(Requested, Starting, Reconfiguring, Preparing, Committing, StartingAgents, ConfiguringNetwork):
		return "peers"
	case r.LastCommitted == nil && len(r.Expunged)+len(r.Left) > 0:
		return "last_committed_epoch"
	case r.Coordinator == nil && inState(Reconfiguring, Preparing):
		return "coordinator"
	case r.Config == nil && inState(Preparing, Committing):
		return "config"
	case len(r.Sleds) == 0 && inState(StartingAgents):
		return "sleds"
	}
	return ""
}

// encodeRecord serializes r. The stored state is the externally visible one, which must not move
// backward when the rack repeats earlier steps. During a change, the stored state is therefore
// Completed or Initialized, and the change's progress is stored in Change.State. While a complete
// request verifies the network config once more (Completing), the stored state is
// AwaitingCompletion.
func encodeRecord(r *Record) []byte {
	if r.Change != nil {
		stored, c := *r, *r.Change
		stored.State, c.State, stored.Change = r.finalState(), r.State, &c
		r = &stored
	}
	if r.Completing() {
		stored := *r
		stored.State = AwaitingCompletion
		r = &stored
	}
	b, err := json.Marshal(r, json.Deterministic(true))
	if err != nil {
		// Unreachable: all fields are encodable, and Rest came from valid JSON.
		panic(fmt.Sprintf("encode rack record: %v", err))
	}
	return b
}

// States lists the values that the state field of a stored record may have.
var States = []State{
	Requested, Starting, Reconfiguring, Preparing, Committing, StartingAgents, ConfiguringNetwork,
	AwaitingCompletion, Completed, Initialized, Failed, InvalidMembershipSize,
}

// Clone returns a copy that can be modified without affecting r. Fields that are only ever
// replaced, never modified in place, remain shared.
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

// Exists reports whether r is a stored record rather than the empty record of an unknown rack.
func (r *Record) Exists() bool { return r.State != "" }

// subtract returns the sleds in all that are not in exclude, in their original order.
func subtract(all, exclude []wire.Baseboard) []wire.Baseboard {
	var out []wire.Baseboard
	for _, b := range all {
		if !slices.Contains(exclude, b) {
			out = append(out, b)
		}
	}
	return out
}

// intersect returns the sleds in all that are also in some, in their original order.
func intersect(all, some []wire.Baseboard) []wire.Baseboard {
	return subtract(all, subtract(all, some))
}

// union returns a followed by the sleds in b that are not in a.
func union(a, b []wire.Baseboard) []wire.Baseboard { return slices.Concat(a, subtract(b, a)) }
