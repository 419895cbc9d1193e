package backup

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/minio/highwayhash"
)

// This file writes messages in the format of nats-server's file store. Through its API, the server syncs
// each message, which is ten times slower, and caches all that it has restored in the last 10 s.
//
// A stream's messages are in numbered files, called blocks. The server rebuilds its indexes from them,
// as it does after a crash. A record in a block has these fields, with numbers in little-endian order:
//
//	length (4), sequence (8), Unix time in ns (8), subject length (2), subject,
//	header length (4) and header, if the length has hasHeader set,
//	data, and a HighwayHash (8) of the fields from the sequence on, without the two lengths
const (
	hasHeader = 1 << 31 // in a record's length
	isDeleted = 1 << 63 // in a record's sequence
	maxSeq    = 1 << 62 // the higher bits are flags

	maxBlockBytes = 4 << 20 // as the server chooses for a bucket
	// maxBlockSpan limits the sequences that a block covers, because the server's index of a block has
	// an entry for each, even for a deleted message.
	maxBlockSpan = 1 << 18
)

// blockWriter writes the blocks of one stream. It does not sync them.
type blockWriter struct {
	dir, stream string

	written  int    // complete blocks
	block    []byte // the next one
	firstSeq uint64 // of that block
	lastSeq  uint64
}

// add appends a message. Sequences must increase, and those that are skipped count as deleted.
func (w *blockWriter) add(m *message) error { return w.addRecord(m, 0) }

//nolint:gosec // Open has checked the sizes
func (w *blockWriter) addRecord(m *message, flags uint64) error {
	size := storedSize(m)
	if len(w.block)+size > maxBlockBytes || m.Seq-w.firstSeq >= maxBlockSpan {
		if err := w.flush(); err != nil {
			return err
		}
	}
	if w.lastSeq = m.Seq; len(w.block) == 0 {
		w.firstSeq = m.Seq
	}
	key := sha256.Sum256(fmt.Appendf(nil, "%s-%d", w.stream, w.written+1))
	hash, err := highwayhash.New64(key[:])
	if err != nil {
		return err
	}
	le, b, length := binary.LittleEndian, w.block, uint32(size)
	if len(m.Header) > 0 {
		length |= hasHeader
	}
	b = le.AppendUint64(le.AppendUint64(le.AppendUint32(b, length), m.Seq|flags), uint64(m.Time.UnixNano()))
	hash.Write(b[len(b)-16:])
	b = append(le.AppendUint16(b, uint16(len(m.Subject))), m.Subject...)
	hash.Write(b[len(b)-len(m.Subject):])
	if len(m.Header) > 0 {
		b = le.AppendUint32(b, uint32(len(m.Header)))
	}
	b = append(append(b, m.Header...), m.Data...)
	hash.Write(b[len(b)-len(m.Header)-len(m.Data):])
	w.block = hash.Sum(b)
	return nil
}

// close writes the last block. The stream's next message will follow lastSeq.
func (w *blockWriter) close(lastSeq uint64, now time.Time) error {
	if lastSeq > w.lastSeq {
		if err := w.addRecord(&message{Seq: lastSeq, Time: now}, isDeleted); err != nil {
			return err
		}
	}
	return w.flush()
}

func (w *blockWriter) flush() error {
	if len(w.block) == 0 {
		return nil
	}
	w.written++
	err := os.WriteFile(filepath.Join(w.dir, fmt.Sprint(w.written, ".blk")), w.block, 0o600)
	w.block = w.block[:0]
	return err
}
