package machine

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/runtime/store"
	"muster/wire"
)

// Codec encodes and decodes rollout records for package store.
var Codec = store.Codec[*Record]{
	New:    func() *Record { return &Record{} },
	Clone:  func(r *Record) *Record { return new(*r) },
	Decode: decode,
	Encode: encode,
}

// Encode returns the deterministic JSON encoding of v. It preserves agent configs byte for byte,
// because hives identify a config by the hash of its bytes.
func Encode(v any) []byte {
	b, err := json.Marshal(v, json.Deterministic(true), jsontext.PreserveRawStrings(true), jsontext.AllowInvalidUTF8(true), jsontext.AllowDuplicateNames(true))
	if err != nil {
		panic(err) // unreachable: callers pass only numbers, strings and configs that were parsed as JSON
	}
	return b
}

// storedRecord is the stored form of a [Record]. It must remain readable by older replicas (those
// of the format version 2 release, commit a13c4cc) that run in the same deployment. Older replicas
// reject unknown rollout states and agents without a state, and drop unknown fields when they
// rewrite a record. Therefore:
//
//   - A cancelled or superseded rollout is stored as "returned", a state in which older replicas
//     never rewrite a record. Actual holds the real state.
//   - A patch is stored as a config, and an agent without a state (whose state the rollout leaves
//     unchanged) is stored as "up". The affected agents are listed in a [fence], which is appended
//     to the Digest field (the hash of the start request) because older replicas preserve that
//     field.
type storedRecord struct {
	Record
	Actual struct {
		State wire.RolloutStage `json:"state"`
	} `json:"actual,omitzero"`
}

// fence is appended, as a space and JSON, to the stored digest of every fenced record. A fenced
// rollout is one that older replicas must not drive.
type fence struct {
	Patch     []string `json:"patch,omitempty"`      // agents whose stored config is really a patch
	KeepState []string `json:"keep_state,omitempty"` // agents whose stored state "up" really means no change
}

// BlockID returns the ID that is stored in the rollout's blocks. For a fenced rollout it differs
// from the record's ID. An older replica then treats the blocks as corrupt: it changes neither the
// blocks nor any hive, and puts the rollout back on the work queue for another replica.
func (r *Record) BlockID() string {
	if r.Fenced {
		return r.ID + "/3" // format version 3
	}
	return r.ID
}

// Fence sets [Record.Fenced] if the rollout depends on behaviour that older replicas lack: patches,
// agents without a state, hives that an earlier rollout left unhealthy (Inherited), features that a
// hive must support (Needs), or hives that a later rollout has taken over (IsSuperseded).
func (r *Record) Fence(hives []Hive) {
	for _, a := range r.Plan.Agents {
		r.Fenced = r.Fenced || a.Patch != "" || a.State == ""
	}
	r.Fenced = r.Fenced || slices.ContainsFunc(hives, func(h Hive) bool { return h.Inherited || h.Needs != "" || h.IsSuperseded() })
}

// encode converts a record to its stored form; see storedRecord.
func encode(r *Record) []byte {
	s := storedRecord{Record: *r}
	if r.State == wire.RolloutCancelled || r.State == wire.RolloutSuperseded {
		s.State, s.Actual.State = wire.RolloutReturned, r.State
	}
	if r.Fenced {
		var f fence
		s.Plan.Agents = map[string]*wire.Agent{}
		for _, name := range r.Plan.agentNames() {
			a := r.Plan.Agents[name]
			if a.Patch != "" {
				f.Patch = append(f.Patch, name)
			}
			if a.State == "" {
				f.KeepState = append(f.KeepState, name)
			}
			s.Plan.Agents[name] = &wire.Agent{State: cmp.Or(a.State, wire.Up), Config: cmp.Or(a.Config, a.Patch)}
		}
		s.Digest += " " + string(Encode(f))
	}
	return Encode(&s)
}

// decode is the inverse of encode. It also validates the record.
func decode(value []byte) (*Record, error) {
	var s storedRecord
	if err := json.Unmarshal(value, &s); err != nil {
		return nil, err
	}
	r := &s.Record
	r.State = cmp.Or(s.Actual.State, r.State)
	switch {
	case !wire.ValidName(r.ID):
		return nil, fmt.Errorf("invalid id %.64q", r.ID)
	case !slices.Contains(wire.RolloutStages(), r.State):
		return nil, fmt.Errorf("unknown state %.64q", r.State)
	case r.Step < 0 || r.Step >= len(r.Plan.Steps):
		return nil, fmt.Errorf("invalid step %d: the plan has %d", r.Step+1, len(r.Plan.Steps))
	case r.Hives < 1 || len(r.Blocks) != BlocksOf(r.Hives):
		return nil, fmt.Errorf("%d blocks do not match %d hives", len(r.Blocks), r.Hives)
	}
	_, err := normalizeAgents(r.Plan.Agents)
	if err = cmp.Or(err, r.Plan.validate()); err != nil {
		// Drop the error code: the stored record is invalid, not the request.
		return nil, errors.New(wire.AsError(err).Message)
	}
	return r, r.decodeFence()
}

// decodeFence splits the fence, if any, off the digest, and restores the agents that it lists.
func (r *Record) decodeFence() error {
	var text string
	if r.Digest, text, r.Fenced = strings.Cut(r.Digest, " "); !r.Fenced {
		return nil
	}
	var f fence
	if err := json.Unmarshal([]byte(text), &f); err != nil {
		return fmt.Errorf("invalid digest: %w", err)
	}
	for name, a := range r.Plan.Agents {
		if slices.Contains(f.Patch, name) {
			a.Config, a.Patch = "", a.Config
		}
		if slices.Contains(f.KeepState, name) {
			a.State = ""
		}
	}
	return nil
}
