package secret

import (
	"errors"
	"slices"
	"time"

	"github.com/go-json-experiment/json"

	"muster/functions/internal/references"
	"muster/runtime/store"
	"muster/wire"
)

// record is the stored state of one secret, without its values. This file does no I/O.
type record struct {
	Newest   string    `json:"newest"`   // the ID of the last version; other functions read this field
	Versions []version `json:"versions"` // oldest first
}

type version struct {
	ID          string    `json:"id"`
	Set         time.Time `json:"set"`
	By          string    `json:"by"`
	UnusedSince time.Time `json:"unused_since,omitzero"`
}

// maxVersions lets a removal delete all values in one atomic batch.
const maxVersions = 500

var codec = store.Codec[*record]{
	New:   func() *record { return &record{} },
	Clone: func(r *record) *record { return &record{r.Newest, slices.Clone(r.Versions)} },
	Decode: func(value []byte) (*record, error) {
		r := &record{}
		err := json.Unmarshal(value, r)
		if err == nil && (len(r.Versions) == 0 || r.Versions[len(r.Versions)-1].ID != r.Newest) {
			err = errors.New("the newest version is not the last one")
		}
		return r, err
	},
	Encode: func(r *record) []byte {
		value, _ := json.Marshal(r) // no field can fail
		return value
	},
}

func (r *record) add(v version) error {
	if len(r.Versions) >= maxVersions {
		return wire.Errorf(wire.TooLarge, "the secret has %d versions, which is the limit; unused ones are deleted after a day", len(r.Versions)).
			With("size", len(r.Versions)+1).With("limit", maxVersions)
	}
	r.Newest, r.Versions = v.ID, append(r.Versions, v)
	return nil
}

// age updates how long each old version has been unused, and removes and returns those that have
// expired. The newest version never expires.
func (r *record) age(inUse func(id string) bool, now time.Time) (expired []version, changed bool) {
	var kept []version
	for _, v := range r.Versions {
		since, isExpired := references.Age(v.UnusedSince, v.ID == r.Newest || inUse(v.ID), now)
		changed = changed || isExpired || !since.Equal(v.UnusedSince)
		if v.UnusedSince = since; isExpired {
			expired = append(expired, v)
		} else {
			kept = append(kept, v)
		}
	}
	r.Versions = kept
	return expired, changed
}

// purge returns the write that deletes a value.
func purge(key string) store.Entry {
	header := map[string][]string{wire.HeaderKVOperation: {wire.KVPurge}, wire.HeaderRollup: {wire.RollupSubject}}
	return store.Entry{Key: key, Header: header, Unconditional: true, TTL: time.Minute}
}
