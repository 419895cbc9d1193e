package backup

import (
	"bufio"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/reserve"
	"muster/internal/server/users"
)

// File is a backup that has been read once and found complete.
type File struct {
	Header
	Users []users.User

	data    io.ReadSeeker
	streams []*streamIndex
}

// streamIndex holds what a restore must know about a stream before it sends the first message.
type streamIndex struct {
	config jetstream.StreamConfig
	state  server.StreamState
	// keepFrom holds, by subject, the sequence of the last message that erased the earlier ones.
	// The backup may have read those before they were erased.
	keepFrom map[string]uint64
}

const (
	maxMessage = server.MAX_PAYLOAD_SIZE // the limit of muster server
	maxLine    = 128 << 20               // fits the largest message that any NATS server accepts
)

var errNotBackup = errors.New("the file is not a backup from muster backup")

// reader reads the records of a backup.
type reader struct{ lines *bufio.Scanner }

// newReader reads a backup's header, from the start of data.
func newReader(data io.Reader) (reader, Header, error) {
	text, err := gzip.NewReader(data)
	if err != nil {
		return reader{}, Header{}, errNotBackup
	}
	r := reader{bufio.NewScanner(text)}
	r.lines.Buffer(nil, maxLine)
	switch first, err := r.next(); {
	case err != nil || first.Header == nil || first.Header.ID == "":
		return r, Header{}, errNotBackup
	case first.Header.Version != formatVersion:
		return r, Header{}, fmt.Errorf("the backup has format %d, and this release reads only format %d; use a newer muster", first.Header.Version, formatVersion)
	default:
		return r, *first.Header, nil
	}
}

// IsBackup reports whether data begins like a backup.
func IsBackup(data io.Reader) bool {
	_, _, err := newReader(data)
	return !errors.Is(err, errNotBackup)
}

func (r reader) next() (rec record, err error) {
	if r.lines.Scan() {
		err = json.Unmarshal(r.lines.Bytes(), &rec)
	} else {
		err = io.ErrUnexpectedEOF
	}
	if r.lines.Err() != nil {
		err = r.lines.Err()
	}
	return rec, err
}

// Open reads a whole backup and checks it. data must stay open until Restore has returned.
func Open(data io.ReadSeeker) (*File, error) {
	r, header, err := newReader(data)
	if err != nil {
		return nil, err
	}
	f := &File{Header: header, data: data}
	damaged := func(err error) error { return fmt.Errorf("the backup is truncated or damaged: %w", err) }
	var stream *streamIndex // nil between streams
	for {
		switch rec, err := r.next(); {
		case err != nil:
			return nil, damaged(err)
		case stream == nil && rec.User != nil:
			f.Users = append(f.Users, *rec.User)
		case stream == nil && rec.Stream != nil && isMusters(rec.Stream.Name):
			stream = &streamIndex{config: *rec.Stream, keepFrom: map[string]uint64{}}
		case stream != nil && rec.Message != nil && rec.Message.Seq > stream.state.LastSeq:
			if err := stream.add(rec.Message); err != nil {
				return nil, fmt.Errorf("message %d of stream %s: %w", rec.Message.Seq, stream.config.Name, err)
			}
		case stream != nil && rec.LastSeq != nil && *rec.LastSeq >= stream.state.LastSeq:
			if stream.state.LastSeq = *rec.LastSeq; stream.state.Msgs == 0 && *rec.LastSeq > 0 {
				stream.state.FirstSeq = *rec.LastSeq + 1
			}
			f.streams, stream = append(f.streams, stream), nil
		case stream == nil && rec.End:
			if r.lines.Scan() { // reading to the end also verifies gzip's checksum
				return nil, damaged(errors.New("data follows its end"))
			} else if err := r.lines.Err(); err != nil {
				return nil, damaged(err)
			}
			return f, nil
		default:
			return nil, damaged(errors.New("a record is out of place"))
		}
	}
}

func (s *streamIndex) add(m *message) error {
	size := len(m.Header) + len(m.Data)
	if size > maxMessage {
		return fmt.Errorf("it has %d bytes, and muster server stores at most %d", size, maxMessage)
	}
	header, err := decodeHeader(m.Header)
	if err != nil {
		return err
	}
	if s.config.MaxMsgsPerSubject == 1 || s.config.AllowRollup && header.Get(jetstream.MsgRollup) == jetstream.MsgRollupSubject {
		s.keepFrom[m.Subject] = m.Seq
	}
	if s.state.Msgs == 0 {
		s.state.FirstSeq = m.Seq
	}
	s.state.Msgs, s.state.Bytes, s.state.LastSeq = s.state.Msgs+1, s.state.Bytes+uint64(storedSize(m)), m.Seq
	return nil
}

// storedSize returns the bytes that JetStream counts for a message.
func storedSize(m *message) int {
	size := 30 + len(m.Subject) + len(m.Data)
	if len(m.Header) > 0 {
		size += 4 + len(m.Header)
	}
	return size
}

// Sizes returns the storage that each stream needs on each node, and its limit in the backup.
func (f *File) Sizes() (all reserve.Streams) {
	for _, s := range f.streams {
		all = append(all, reserve.Stream{Name: s.config.Name, Bytes: int64(s.state.Bytes), Limit: s.config.MaxBytes}) //nolint:gosec // no backup has 2^63 bytes
	}
	return all
}

func decodeHeader(encoded []byte) (nats.Header, error) {
	if len(encoded) == 0 {
		return nats.Header{}, nil
	}
	return nats.DecodeHeadersMsg(encoded)
}
