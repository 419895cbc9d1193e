package machine

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

// Record is the durable record of a service: the source of its backends and the last answer from
// that source. A record without a source is the tombstone of a removed service.
type Record struct {
	Source *wire.Source   `json:"source,omitzero"`
	Answer *Found         `json:"answer,omitzero"` // nil until the source has produced an answer
	Rest   jsontext.Value `json:",embed"`          // unknown JSON fields, preserved when rewriting

	sourceID string // SourceID(Source)
}

// Found is a set of backends that a source has produced.
type Found struct {
	Backends []Backend `json:"backends"`
	// false if some backends could not be determined, and are missing or have an old address
	Complete bool `json:"complete"`
	// in a Record: when the source first returned this set; a repeat does not update it
	ObservedAt time.Time `json:"observed_at"`
}

// Backend is a [wire.Backend] together with the SRV target that it was resolved from.
type Backend struct {
	wire.Backend
	Target string `json:"target,omitempty"` // "host:port" of the SRV target; DNS sources only
}

// DecodeRecord decodes a service record. It rejects a source of an unknown kind.
func DecodeRecord(value []byte) (*Record, error) {
	r := &Record{}
	if err := json.Unmarshal(value, r); err != nil {
		return nil, fmt.Errorf("decode service record: %w", err)
	}
	if r.Source != nil && r.Source.Kind() == "" {
		return nil, fmt.Errorf("decode service record: unknown source kind")
	}
	r.sourceID = SourceID(r.Source)
	return r, nil
}

// Encode returns the deterministic JSON encoding of one of this package's stored types.
func Encode(v any) []byte {
	// Invalid UTF-8 is allowed because stored failure reasons may quote external text.
	b, err := json.Marshal(v, json.Deterministic(true), jsontext.AllowInvalidUTF8(true))
	if err != nil {
		panic(fmt.Sprintf("encode: %v", err)) // Unreachable: the types are encodable, and unknown fields were valid JSON.
	}
	return b
}

// SourceID returns the ID of a source, which is a hash of its definition, or "" for no source.
// Answers carry this ID so that they can be discarded when the service is redefined.
func SourceID(s *wire.Source) string {
	if s.Kind() == "" {
		return ""
	}
	sum := sha256.Sum256(Encode(s))
	return hex.EncodeToString(sum[:8])
}

// Has reports whether s equals the record's current source.
func (r *Record) Has(s *wire.Source) bool { return r.sourceID == SourceID(s) }

// Define sets the source. If the source differs from the current one, Define discards the previous
// answer; the answer of a static source is filled in immediately.
func (r *Record) Define(s *wire.Source, now time.Time) (changed bool) {
	sourceID := SourceID(s)
	if r.Source != nil && r.sourceID == sourceID {
		return false
	}
	r.Source, r.sourceID, r.Answer = s, sourceID, nil
	if s.Static != nil {
		r.Answer = &Found{Backends: staticBackends(s.Static), Complete: true, ObservedAt: now.UTC()}
	}
	return true
}

// Remove turns the record into a tombstone.
func (r *Record) Remove() { r.Source, r.sourceID, r.Answer = nil, "", nil }

// SaveAnswer saves f as the answer of the source with the given ID. It changes nothing if that source
// is no longer the record's source, or if f equals the saved answer.
func (r *Record) SaveAnswer(sourceID string, f Found) (changed bool) {
	if r.sourceID != sourceID || r.Source == nil || r.Answer != nil && r.Answer.equal(f) {
		return false
	}
	f.Backends = append([]Backend{}, f.Backends...)
	for i := range f.Backends {
		f.Backends[i].ExpiresAt = nil // Expiry times change with every refresh, so they are not saved.
	}
	r.Answer = &f
	return true
}

// SaveLeases saves the backends of the given live leases as the record's answer.
func (r *Record) SaveLeases(leases []Item[*Lease], now time.Time) {
	a := Answer{complete: true}
	a.addLeases(leases, now, now) // fills in a.Backends, and clears a.complete if a lease cannot be decoded
	r.SaveAnswer(r.sourceID, Found{Backends: a.Backends, Complete: a.complete, ObservedAt: now.UTC()})
}

// equal reports whether two sets are equal, ignoring observation and expiry times.
func (f *Found) equal(g Found) bool {
	return f.Complete == g.Complete && slices.EqualFunc(f.Backends, g.Backends, func(a, b Backend) bool {
		a.ExpiresAt, b.ExpiresAt = nil, nil
		return a == b
	})
}

// staticBackends returns the backends of a static source, sorted by name. addresses maps backend
// names to addresses.
func staticBackends(addresses map[string]string) []Backend {
	all := make([]Backend, 0, len(addresses))
	for name, address := range addresses {
		all = append(all, Backend{Backend: wire.Backend{Name: name, Address: address}})
	}
	slices.SortFunc(all, func(a, b Backend) int { return strings.Compare(a.Name, b.Name) })
	return all
}
