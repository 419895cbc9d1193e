// Package deployment holds the record of a hosted function, the rules that change it, and the questions
// that the registry asks the nodes. Start with [Record].
//
// A deployment or a rollback only stores a candidate. The first node that has run the candidate's module,
// and compared it with the grants and the stored records, makes it live or refuses it. No step depends on
// the command that began it, or on one particular node.
package deployment

import (
	"errors"
	"slices"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/agentconfig"
	"muster/wire"
)

// MaxVersions is how many versions a record keeps, with the live one.
const MaxVersions = 6

// Record is the value of a function's key in [wire.BucketDeployments].
type Record struct {
	Grants   wire.FunctionGrants    `json:"grants,omitzero"`
	Versions []wire.FunctionVersion `json:"versions,omitempty"` // by number
	Live     int                    `json:"live,omitzero"`
	Last     int                    `json:"last,omitzero"` // the highest number that has been live

	// See [wire.Deployment].
	Attempt   int                  `json:"attempt,omitzero"`
	Candidate wire.FunctionVersion `json:"candidate,omitzero"`
	Refusal   string               `json:"refusal,omitzero"`

	Unknown jsontext.Value `json:",embed"` // fields of newer releases
}

// Decode decodes a stored record.
func Decode(value []byte) (*Record, error) {
	r := &Record{}
	if jsontext.Value(value).Kind() != '{' {
		return r, errors.New("not a JSON object")
	} else if err := json.Unmarshal(value, r); err != nil {
		return r, err
	}
	isInvalid := func(v wire.FunctionVersion) bool { return v.Number < 1 || !agentconfig.ValidDigest(v.SHA256) }
	if slices.ContainsFunc(r.Modules(), isInvalid) || r.Version(r.Live).Number != r.Live {
		return r, errors.New("a version is malformed, or the live one is missing")
	}
	return r, CheckGrants(r.Grants)
}

// Encode returns the value to store.
func (r *Record) Encode() []byte {
	value, _ := json.Marshal(r, jsontext.AllowInvalidUTF8(true)) // no other field can fail
	return value
}

// Clone returns a copy that the methods below may change.
func (r *Record) Clone() *Record {
	c := *r
	c.Versions = slices.Clone(r.Versions)
	return &c
}

// IsDeployed reports whether the nodes have a version to serve or to verify.
func (r *Record) IsDeployed() bool { return r.Live+r.Candidate.Number > 0 }

// Modules returns the kept versions and the candidate.
func (r *Record) Modules() []wire.FunctionVersion {
	if r.Candidate.Number == 0 {
		return r.Versions
	}
	return append(slices.Clone(r.Versions), r.Candidate)
}

// Version returns a kept version, or the zero value.
func (r *Record) Version(number int) wire.FunctionVersion {
	if i := slices.IndexFunc(r.Versions, func(v wire.FunctionVersion) bool { return v.Number == number }); i >= 0 {
		return r.Versions[i]
	}
	return wire.FunctionVersion{}
}

// Previous returns the version that a rollback goes to by default, or the zero value. Two rollbacks in a
// row go back two versions, and never to one that was rolled back.
func (r *Record) Previous() wire.FunctionVersion {
	for _, v := range slices.Backward(r.Versions) {
		if v.Number < r.Live && !v.RolledBack {
			return v
		}
	}
	return wire.FunctionVersion{}
}

// Deploy makes a module the candidate, unless it is live or the candidate already.
func (r *Record) Deploy(sha256, by string, now time.Time) (changed bool) {
	if live := r.Version(r.Live); live.SHA256 == sha256 {
		return r.propose(live)
	} else if r.Candidate.SHA256 == sha256 {
		return false
	}
	return r.propose(wire.FunctionVersion{Number: r.Last + 1, SHA256: sha256, By: by, Time: now})
}

// RollBack makes a kept version the candidate. If to is 0, it withdraws a new version that is not live yet,
// or else chooses [Record.Previous].
func (r *Record) RollBack(to int) (changed bool, err error) {
	v := r.Version(to)
	switch {
	case r.Live == 0:
		return false, wire.Errorf(wire.RecordNotFound, "the function has no live version; see muster function list")
	case to != 0 && v.Number == 0:
		return false, wire.Invalid("to", "version %d is not kept; muster function status lists those that are", to)
	case to != 0:
	case r.Candidate.Number > r.Live:
		v = r.Version(r.Live)
	default:
		if v = r.Previous(); v.Number == 0 {
			return false, wire.Invalid("to", "version %d has no earlier version to go back to; deploy a fix, or name a version with --to", r.Live)
		}
	}
	return r.propose(v), nil
}

func (r *Record) propose(v wire.FunctionVersion) (changed bool) {
	if v.Number == r.Live {
		v = wire.FunctionVersion{}
	}
	if v.SHA256 == r.Candidate.SHA256 && v.Number == r.Candidate.Number {
		return false
	}
	r.Attempt, r.Candidate, r.Refusal = r.Attempt+1, v, ""
	return true
}

// Settle records a node's verdict on the candidate of an attempt, unless that attempt is over. refusal is ""
// if the module has passed the node's checks. It must still need no more than is granted.
func (r *Record) Settle(function string, attempt int, needs wire.FunctionGrants, refusal string) (changed bool) {
	v := r.Candidate
	if attempt != r.Attempt || v.Number == 0 {
		return false
	} else if refusal == "" {
		refusal = Lack(function, needs, r.Grants)
	}
	if r.Candidate, r.Refusal = (wire.FunctionVersion{}), refusal; refusal != "" {
		return true
	}
	for i := range r.Versions {
		if kept := &r.Versions[i]; kept.Number == v.Number {
			kept.RolledBack = false
		} else if kept.Number > v.Number && kept.Number <= r.Live {
			kept.RolledBack = true
		}
	}
	if v.Needs, r.Live = needs, v.Number; v.Number > r.Last {
		r.Versions, r.Last = append(r.Versions, v), v.Number
	}
	if len(r.Versions) > MaxVersions { // a rollback needs the good versions more
		i := max(slices.IndexFunc(r.Versions, func(v wire.FunctionVersion) bool { return v.RolledBack }), 0)
		r.Versions = slices.Delete(r.Versions, i, i+1)
	}
	return true
}

// Remove forgets all versions. It keeps the grants, which only an admin could give again.
func (r *Record) Remove() (changed bool) {
	if changed = r.IsDeployed(); changed {
		*r = Record{Grants: r.Grants, Last: r.Last, Attempt: r.Attempt + 1, Unknown: r.Unknown}
	}
	return changed
}
