package backup

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"math"
	"slices"
	"strings"
	"sync"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/klauspost/compress/gzip"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/reserve"
	"muster/internal/seal"
	"muster/internal/server/audit"
	"muster/internal/server/users"
)

// File is a backup that has been read once and found complete.
type File struct {
	Header
	Users []users.User
	Audit []audit.Stored

	Authenticated bool // [File.Unlock] has checked the MAC
	SameSecret    bool // [File.Unlock] was given the secret of the backup's cluster as the new one
	SealsClear    bool // the caller sets it to have [File.Restore] seal the values that are in clear

	data        io.ReadSeeker
	streams     []*streamIndex
	digest, mac []byte

	sealedWith  string            // the id in [seal.Marker]
	newestKey   map[string]string // by secret, the id of the key that its last value needs
	key, oldKey *seal.Key
}

// RestoredUsers returns the users that a restore keeps. Only the admins of the old nodes enrolled without a
// token, and the new nodes create their own. A backup without a pin is not from a node, so it gives no users.
func (f *File) RestoredUsers() []users.User {
	return slices.DeleteFunc(slices.Clone(f.Users), func(u users.User) bool { return u.Token == "" || f.Pin == "" })
}

// streamIndex holds what a restore must know about a stream before it writes the first message.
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
type reader struct {
	lines *bufio.Scanner
	hash  hash.Hash // of the lines before the end record
	stop  func()    // returns once the reader no longer uses its data
}

// readAhead is how much text a reader decompresses while its caller decodes the previous part.
const readAhead = 1 << 20

// newReader reads a backup's header, from the start of data. Stop the reader even after an error.
func newReader(data io.Reader) (reader, Header, error) {
	in, out := io.Pipe()
	var unzip sync.WaitGroup
	unzip.Go(func() {
		buffer := bufio.NewWriterSize(out, readAhead)
		text, err := gzip.NewReader(bufio.NewReaderSize(data, 64<<10))
		if err == nil {
			_, err = buffer.ReadFrom(text)
		}
		out.CloseWithError(cmp.Or(buffer.Flush(), err))
	})
	r := reader{bufio.NewScanner(in), sha256.New(), func() { in.CloseWithError(nil); unzip.Wait() }}
	r.lines.Buffer(make([]byte, 4*readAhead), maxLine)

	first, err := r.next()
	if err != nil || first.Header == nil || first.Header.ID == "" {
		return r, Header{}, errNotBackup
	}
	return r, *first.Header, checkFormat(first.Header.Version)
}

// IsBackup reports whether data begins like a backup.
func IsBackup(data io.Reader) bool {
	r, _, err := newReader(data)
	defer r.stop()
	return !errors.Is(err, errNotBackup)
}

func (r reader) next() (rec record, err error) {
	if r.lines.Scan() {
		if err = decodeRecord(r.lines.Bytes(), &rec); !rec.End {
			r.hash.Write(r.lines.Bytes())
			r.hash.Write([]byte{'\n'})
		} else if rec.Header != nil || rec.User != nil || rec.Stream != nil || rec.Message != nil || rec.LastSeq != nil || rec.Audit != nil {
			err = errors.New("the end record has other content") // which the MAC would not cover
		}
	} else {
		err = io.ErrUnexpectedEOF
	}
	if r.lines.Err() != nil {
		err = r.lines.Err()
	}
	return rec, err
}

// decodeRecord decodes messages with JSON v2, which is several times faster. The other records have
// types that need the rules of v1, such as durations.
func decodeRecord(line []byte, rec *record) error {
	if bytes.HasPrefix(line, []byte(`{"message":`)) {
		return jsonv2.Unmarshal(line, rec)
	}
	return json.Unmarshal(line, rec)
}

// Open reads a whole backup and checks it. data must stay open until Restore has returned.
func Open(data io.ReadSeeker) (*File, error) {
	r, header, err := newReader(data)
	defer r.stop()
	if err != nil {
		return nil, err
	}
	f := &File{Header: header, data: data, newestKey: map[string]string{}}
	damaged := func(err error) error { return fmt.Errorf("the backup is truncated or damaged: %w", err) }
	var stream *streamIndex // nil between streams
	for {
		switch rec, err := r.next(); {
		case err != nil:
			return nil, damaged(err)
		case stream == nil && rec.Header != nil && rec.Header.ID == f.ID:
			if err := checkFormat(rec.Header.Version); err != nil {
				return nil, err
			}
			f.Version = max(f.Version, rec.Header.Version)
		case stream == nil && rec.User != nil:
			f.Users = append(f.Users, *rec.User)
		case stream == nil && rec.Audit != nil:
			f.Audit = append(f.Audit, *rec.Audit)
		case stream == nil && rec.Stream != nil && f.acceptsStream(rec.Stream.Name):
			stream = &streamIndex{config: *rec.Stream, keepFrom: map[string]uint64{}}
		case stream != nil && rec.Message != nil && rec.Message.Seq > stream.state.LastSeq && rec.Message.Seq < maxSeq:
			f.indexSecret(rec.Message)
			if err := stream.add(rec.Message); err != nil {
				return nil, fmt.Errorf("message %d of stream %s: %w", rec.Message.Seq, stream.config.Name, err)
			}
		case stream != nil && rec.LastSeq != nil && *rec.LastSeq >= stream.state.LastSeq && *rec.LastSeq < maxSeq:
			stream.state.LastSeq = *rec.LastSeq
			f.streams, stream = append(f.streams, stream), nil
		case stream == nil && rec.End:
			if r.lines.Scan() { // reading to the end also verifies gzip's checksum
				return nil, damaged(errors.New("data follows its end"))
			} else if err := r.lines.Err(); err != nil {
				return nil, damaged(err)
			}
			f.digest, f.mac = r.hash.Sum(nil), rec.MAC
			return f, nil
		default:
			return nil, damaged(errors.New("a record is out of place"))
		}
	}
}

// acceptsStream reports whether name may be the backup's next stream. It becomes a directory's name.
func (f *File) acceptsStream(name string) bool {
	isRepeat := slices.ContainsFunc(f.streams, func(s *streamIndex) bool { return s.config.Name == name })
	return isMusters(name) && len(name) <= server.JSMaxNameLen && !strings.ContainsAny(name, "./\\*> \t\r\n\x00") && !isRepeat
}

func (s *streamIndex) add(m *message) error {
	if len(m.Subject) > math.MaxUint16 || !server.IsValidSubject(m.Subject) {
		return errors.New("its subject is not valid")
	}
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
