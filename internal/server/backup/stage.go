package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"os"
	"strings"

	"github.com/klauspost/compress/s2"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats-server/v2/server/archive"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/custom"
	"muster/wire"
)

// This file converts a backup to nats-server's files. A node's own server would sync each message,
// which is ten times slower. The files are therefore written by a temporary server that syncs nothing,
// has no listener, and shares no file with the node's.

// stage writes the backup's streams to a new store, with the given configurations.
func (f *File) stage(ctx context.Context, to Store, configs []jetstream.StreamConfig, log *slog.Logger) error {
	if _, err := f.data.Seek(0, io.SeekStart); err != nil {
		return err
	}
	r, _, err := newReader(f.data)
	defer r.stop()
	if err != nil {
		return err
	}
	if err := os.Mkdir(to.Dir, 0o700); err != nil {
		return err
	}
	srv, err := server.NewServer(&server.Options{DontListen: true, NoSigs: true, NoLog: true})
	if err != nil {
		return fmt.Errorf("create a temporary NATS server: %w", err)
	}
	srv.Start()
	defer srv.WaitForShutdown()
	defer srv.Shutdown()
	// The caller has checked that the backup fits.
	if err := srv.EnableJetStream(&server.JetStreamConfig{StoreDir: to.Dir, MaxStore: math.MaxInt64, MaxMemory: 1}); err != nil {
		return fmt.Errorf("start a temporary NATS server: %w", err)
	}
	for i, s := range f.streams {
		log.Info("restoring a stream", "stream", s.config.Name, "messages", s.state.Msgs)
		if err := s.stage(ctx, srv.GlobalAccount(), configs[i], r, f.reseal); err != nil {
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

// stage stores the reader's next stream in an account.
func (s *streamIndex) stage(ctx context.Context, account *server.Account, config jetstream.StreamConfig, r reader, edit func(*message)) error {
	config.Sources, config.Mirror, config.RePublish = nil, nil, nil // the staged streams must not feed each other
	var serverConfig server.StreamConfig
	text, err := json.Marshal(config)
	if err == nil {
		err = json.Unmarshal(text, &serverConfig)
	}
	if err != nil {
		return err
	}
	in, out := io.Pipe()
	defer context.AfterFunc(ctx, func() { out.CloseWithError(ctx.Err()) })()
	written := make(chan struct{})
	go func() {
		defer close(written)
		framer := s2.NewWriter(out, s2.WriterUncompressed(), s2.WriterConcurrency(1))
		out.CloseWithError(errors.Join(s.writeSnapshot(archive.NewWriter(framer), r, edit), framer.Close()))
	}()
	_, err = account.RestoreStreamV2(&serverConfig, in)
	in.CloseWithError(err)
	<-written
	return err
}

// writeSnapshot converts the reader's next stream to nats-server's snapshot format: the stream's
// state, its messages, and an empty entry.
func (s *streamIndex) writeSnapshot(w *archive.Writer, r reader, edit func(*message)) error {
	write := func(h archive.Header, header, data []byte) error {
		h.HeaderSize, h.PayloadSize = int64(len(header)), int64(len(data))
		if err := w.WriteHeader(&h); err != nil {
			return err
		}
		if _, err := w.Write(header); err != nil {
			return err
		}
		_, err := w.Write(data)
		return err
	}
	state, err := json.Marshal(s.state)
	if err == nil {
		err = write(archive.Header{Name: "state.json"}, nil, state)
	}
	for err == nil {
		var rec record
		rec, err = r.next()
		switch m := rec.Message; {
		case err != nil:
		case rec.LastSeq != nil:
			return errors.Join(write(archive.Header{}, nil, nil), w.Flush())
		case m != nil && m.Seq >= s.keepFrom[m.Subject]:
			if edit(m); custom.IsEventStream(s.config.Name) {
				m.Header = withoutSourceIdentity(m.Header)
			}
			err = write(archive.Header{Name: m.Subject, Sequence: m.Seq, Timestamp: m.Time.UnixNano()}, m.Header, m.Data)
		}
	}
	return err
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
