package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/custom"
	"muster/wire"
)

// stage writes the blocks of each of the backup's streams to a directory of its name, inside dir.
func (f *File) stage(ctx context.Context, dir string, log *slog.Logger) error {
	if _, err := f.data.Seek(0, io.SeekStart); err != nil {
		return err
	}
	r, _, err := newReader(f.data)
	defer r.stop()
	if err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	for _, s := range f.streams {
		log.Info("restoring a stream", "stream", s.config.Name, "messages", s.state.Msgs)
		if err := s.stage(ctx, filepath.Join(dir, s.config.Name), r, f.reseal); err != nil {
			return fmt.Errorf("restore stream %s: %w", s.config.Name, err)
		}
	}
	for rec := (record{}); !rec.End && err == nil; {
		rec, err = r.next()
	}
	if err != nil || !bytes.Equal(r.hash.Sum(nil), f.digest) {
		return errors.Join(errors.New("the backup file has changed since it was checked"), err)
	}
	return nil
}

// stage writes the blocks of the reader's next stream to a new directory.
func (s *streamIndex) stage(ctx context.Context, dir string, r reader, edit func(*message)) error {
	w, now := blockWriter{dir: dir, stream: s.config.Name}, time.Now()
	err := os.Mkdir(dir, 0o700)
	for err == nil {
		var rec record
		rec, err = r.next()
		switch m := rec.Message; {
		case err != nil:
		case ctx.Err() != nil:
			return ctx.Err()
		case rec.LastSeq != nil:
			return w.close(s.state.LastSeq, now)
		case m != nil && m.Seq >= s.keepFrom[m.Subject] && !hasExpired(m, now):
			if edit(m); custom.IsEventStream(s.config.Name) {
				m.Header = withoutSourceIdentity(m.Header)
			}
			err = w.add(m)
		}
	}
	return err
}

// hasExpired reports whether a message's own TTL has passed. The server would remove such messages
// too, but with a sync for each.
func hasExpired(m *message, now time.Time) bool {
	if !bytes.Contains(m.Header, []byte(jetstream.MsgTTLHeader)) {
		return false
	}
	header, _ := decodeHeader(m.Header) // Open has checked it
	text := header.Get(jetstream.MsgTTLHeader)
	if _, err := strconv.Atoi(text); err == nil {
		text += "s"
	}
	ttl, _ := time.ParseDuration(text) // 0 for "never"
	return ttl > 0 && now.After(m.Time.Add(ttl))
}

// withoutSourceIdentity removes the identity of an event's bucket from its header. A restored
// bucket has a new identity. The server would take it for a different bucket, and publish every
// revision as an event again.
func withoutSourceIdentity(encoded []byte) []byte {
	const identityField = 5 // after the stream, sequence, filter, transform and subject
	header, err := decodeHeader(encoded)
	fields := strings.Fields(header.Get(wire.HeaderStreamSource))
	if err != nil || len(fields) <= identityField {
		return encoded
	}
	header.Set(wire.HeaderStreamSource, strings.Join(fields[:identityField], " "))
	return encodeHeader(header)
}
