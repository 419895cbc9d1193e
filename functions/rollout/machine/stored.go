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

// Codec stores records.
var Codec = store.Codec[*Record]{
	New:    func() *Record { return &Record{} },
	Clone:  func(r *Record) *Record { return new(*r) },
	Decode: decode,
	Encode: encode,
}

// Encode is a value of this package as it is stored, configs byte for byte.
func Encode(v any) []byte {
	b, err := json.Marshal(v, json.Deterministic(true), jsontext.PreserveRawStrings(true), jsontext.AllowInvalidUTF8(true))
	if err != nil {
		panic(err) // numbers, texts, and configs that were read as JSON
	}
	return b
}

// storedRecord is a record in a form that older replicas, those of release a13c4cc, accept.
// They reject unknown states and agents without a state, and drop unknown fields when they rewrite a
// record. Therefore:
//
//   - A cancelled or superseded rollout is stored as returned, which they never rewrite. Actual holds
//     the real state.
//   - A patch is stored as a config, and a missing state as up. A [fence] appended to the digest,
//     which they preserve, lists the agents concerned.
type storedRecord struct {
	Record
	Actual struct {
		State wire.RolloutStage `json:"state"`
	} `json:"actual,omitzero"`
}

// fence is present in the stored digest of every [Record.Fenced] record.
type fence struct {
	Patch     []string `json:"patch,omitempty"`
	KeepState []string `json:"keep_state,omitempty"`
}

// BlockID is the [Block.ID] of the record's blocks. For a fenced rollout it differs from the record's
// ID. An older replica then takes the blocks for damaged: it changes neither them nor any hive, and
// hands the rollout back to the work queue.
func (r *Record) BlockID() string {
	if r.Fenced {
		return r.ID + "/3"
	}
	return r.ID
}

// Fence sets [Record.Fenced] if an older replica would drive the rollout wrongly.
func (r *Record) Fence(hives []Hive) {
	for _, a := range r.Plan.Agents {
		r.Fenced = r.Fenced || a.Patch != "" || a.State == ""
	}
	r.Fenced = r.Fenced || slices.ContainsFunc(hives, func(h Hive) bool { return h.Inherited || h.Needs != "" || h.IsSuperseded() })
}

func encode(r *Record) []byte {
	s := storedRecord{Record: *r}
	if r.State == wire.RolloutCancelled || r.State == wire.RolloutSuperseded {
		s.State, s.Actual.State = wire.RolloutReturned, r.State
	}
	if r.Fenced {
		var f fence
		s.Plan.Agents = map[string]*wire.Agent{}
		for _, name := range r.Plan.names() {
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
	_, err := compact(r.Plan.Agents)
	if err = cmp.Or(err, r.Plan.check()); err != nil {
		return nil, errors.New(wire.AsError(err).Message)
	}
	return r, r.decodeFence()
}

// decodeFence splits the fence off the digest and restores the plan's agents.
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
