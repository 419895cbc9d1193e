package file

import (
	"bytes"
	"crypto/sha256"
	"encoding"
	"encoding/hex"
	"errors"
	"time"

	"github.com/go-json-experiment/json"

	"muster/runtime/store"
	"muster/wire"
)

// record is the stored state of one file. This file does no I/O.
type record struct {
	// Upload is part of the keys of the chunks. It is new for each upload, so that a delayed write or
	// deletion cannot affect a later upload of the same file.
	Upload   string `json:"upload"`
	Size     int64  `json:"size"`
	Received int64  `json:"received"`
	Hash     []byte `json:"hash,omitempty"` // the state of SHA-256 after the received bytes
	Complete bool   `json:"complete,omitzero"`
	// Discarded means that the chunks are being deleted, and then the record.
	Discarded   bool      `json:"discarded,omitzero"`
	UnusedSince time.Time `json:"unused_since,omitzero"`
	// Used means that a config has referred to the complete file since a client last began to upload it.
	Used      bool      `json:"used,omitzero"`
	KeptUntil time.Time `json:"kept_until,omitzero"` // after a restore, no upload evicts the file until then
	Name      string    `json:"name,omitzero"`
}

var codec = store.Codec[*record]{
	New:   func() *record { return &record{} },
	Clone: func(r *record) *record { return new(*r) },
	Decode: func(value []byte) (*record, error) {
		r := &record{}
		err := json.Unmarshal(value, r)
		if err == nil && (!wire.ValidName(r.Upload) || r.Received < 0 || r.Received > r.Size) {
			err = errors.New("the upload's id or progress is invalid")
		}
		return r, err
	},
	Encode: func(r *record) []byte {
		value, _ := json.Marshal(r) // no field can fail
		return value
	},
}

func chunkKey(upload, index string) string { return "_chunk." + upload + "." + index }

func (r *record) exists() bool { return r.Upload != "" && !r.Discarded }

func (r *record) equal(other *record) bool { return bytes.Equal(codec.Encode(r), codec.Encode(other)) }

func (r *record) status(digest string) wire.FileStatus {
	return wire.FileStatus{SHA256: digest, Size: r.Size, Received: r.Received, Complete: r.Complete, UnusedSince: r.UnusedSince, Name: r.Name}
}

// withChunk returns the record after the next chunk. After the last one, the file is complete or, if
// it does not have the digest, discarded.
func (r record) withChunk(chunk []byte, digest string) (record, error) {
	sum := sha256.New()
	if r.Received > 0 {
		if err := sum.(encoding.BinaryUnmarshaler).UnmarshalBinary(r.Hash); err != nil {
			return r, wire.Errorf(wire.CorruptRecord, "the upload of file %.12s cannot be resumed; remove it with muster file remove", digest).Because(err)
		}
	}
	sum.Write(chunk)
	if r.Received += int64(len(chunk)); r.Received < r.Size {
		var err error
		r.Hash, err = sum.(encoding.BinaryMarshaler).MarshalBinary()
		return r, err
	}
	r.Hash, r.Complete = nil, hex.EncodeToString(sum.Sum(nil)) == digest
	r.Discarded = !r.Complete
	return r, nil
}
