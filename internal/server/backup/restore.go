package backup

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/s2"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats-server/v2/server/archive"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/wire"
)

const (
	// chunkSize is small, because the server aborts a restore if storing one chunk takes 5 s.
	chunkSize    = 16 << 10
	chunkTimeout = 2 * time.Minute
)

// Restore deletes Muster's streams from the account that nc is connected to, and stores those of
// the backup. It returns when every server has all messages. settings holds this release's stream
// configurations, which replace those in the backup except for the retention limits. It lowers
// the size limits to fit storage, the bytes that each server has.
func (f *File) Restore(ctx context.Context, nc *nats.Conn, replicas int, storage int64, settings []jetstream.StreamConfig, log *slog.Logger) error {
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(requestTimeout))
	if err != nil {
		return err
	}
	if err := deleteStreams(ctx, js); err != nil {
		return fmt.Errorf("delete the streams of an interrupted restore: %w", err)
	}
	if _, err := f.data.Seek(0, io.SeekStart); err != nil {
		return err
	}
	r, _, err := newReader(f.data)
	if err != nil {
		return err
	}
	// Each stream is restored on one server, and then replicated. If nats-server 2.15.2 restores
	// several replicas at once, they disagree on the stream's creation time. Every change of leader
	// then looks like a recreated bucket, whose revisions all become events again.
	var restored []jetstream.StreamConfig
	for _, s := range f.streams {
		config := s.config
		if i := slices.IndexFunc(settings, func(c jetstream.StreamConfig) bool { return c.Name == config.Name }); i >= 0 {
			config = settings[i]
			config.MaxAge = s.config.MaxAge
		}
		config.Replicas, config.Placement, config.Metadata = 1, nil, nil
		config.MaxBytes = -1 // JetStream restores and replicates a stream only into unreserved space
		log.Info("restoring a stream", "stream", config.Name, "messages", s.state.Msgs)
		if err := s.restore(ctx, nc, config, r, f.reseal); err != nil {
			return fmt.Errorf("restore stream %s: %w", config.Name, err)
		}
		restored = append(restored, config)
	}
	for rec := (record{}); !rec.End && err == nil; {
		rec, err = r.next()
	}
	if err != nil || !bytes.Equal(r.hash.Sum(nil), f.digest) {
		return errors.Join(errors.New("the backup file has changed since it was checked"), err)
	}
	for _, config := range restored {
		if replicas == 1 {
			break
		}
		log.Info("replicating a stream", "stream", config.Name)
		if err := replicate(ctx, js, config, replicas); err != nil {
			return fmt.Errorf("replicate stream %s: %w", config.Name, err)
		}
	}
	sizes := f.Sizes()
	if f.PendingTriggers() > 0 {
		size, err := deadLetterTriggers(ctx, js)
		if err != nil {
			return fmt.Errorf("move the pending triggers to stream %s: %w", wire.StreamDead, err)
		}
		for i, s := range sizes {
			if s.Name == wire.StreamDead && s.Limit > 0 { // a limit below the new size would discard the oldest
				sizes[i].Bytes, sizes[i].Limit = size, max(s.Limit, size)
			}
		}
	}
	for i, s := range sizes.Fit(storage) {
		config := restored[i]
		if config.Replicas, config.MaxBytes = replicas, s.Limit; s.Limit <= 0 {
			continue
		}
		if _, err := js.UpdateStream(ctx, config); err != nil {
			return fmt.Errorf("limit the size of stream %s: %w", s.Name, err)
		} else if old := f.streams[i].config.MaxBytes; old > s.Limit {
			log.Info("lowered a stream's size limit to fit --max-file-store", "stream", s.Name, "old", old, "new", s.Limit)
		}
	}
	return nil
}

func deleteStreams(ctx context.Context, js jetstream.JetStream) (err error) {
	names, deleted := js.StreamNames(ctx), false
	for name := range names.Name() {
		if err == nil && isMusters(name) {
			err, deleted = js.DeleteStream(ctx, name), true
		}
	}
	if deleted { // servers remove a stream's files after they have replied
		ctxtime.Sleep(ctx, 2*time.Second)
	}
	return errors.Join(err, names.Err())
}

// restore sends the reader's next stream through JetStream's restore API.
func (s *streamIndex) restore(ctx context.Context, nc *nats.Conn, config jetstream.StreamConfig, r reader, edit func(*message)) error {
	request := struct {
		Config jetstream.StreamConfig `json:"config"`
		State  server.StreamState     `json:"state"`
	}{config, s.state}
	var reply server.JSApiStreamRestoreResponse
	requestCtx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := requestJSON(requestCtx, nc, fmt.Sprintf(server.JSApiStreamRestoreT, config.Name), request, &reply); err != nil {
		return err
	} else if reply.Error != nil {
		return reply.Error
	}
	chunks := chunkSender{ctx, nc, reply.DeliverSubject}
	buffer := bufio.NewWriterSize(chunks, chunkSize)
	compressor := s2.NewWriter(buffer, s2.WriterBlockSize(2*chunkSize), s2.WriterConcurrency(1))
	if err := s.writeSnapshot(archive.NewWriter(compressor), r, edit); err != nil {
		return err
	}
	if err := errors.Join(compressor.Close(), buffer.Flush()); err != nil {
		return err
	}
	return chunks.send(nil) // an empty chunk ends the transfer
}

// writeSnapshot converts the reader's next stream to nats-server's snapshot format: the stream's
// state, its messages, and an empty entry.
func (s *streamIndex) writeSnapshot(w *archive.Writer, r reader, edit func(*message)) error {
	write := func(h archive.Header, header, data []byte) error {
		h.HeaderSize, h.PayloadSize = int64(len(header)), int64(len(data))
		if err := w.WriteHeader(&h); err != nil {
			return err
		}
		_, err := w.Write(slices.Concat(header, data))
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

// chunkSender is an io.Writer that sends a snapshot to the server.
type chunkSender struct {
	ctx     context.Context //nolint:containedctx // Write takes no context
	nc      *nats.Conn
	subject string
}

func (c chunkSender) Write(p []byte) (int, error) {
	for chunk := range slices.Chunk(p, chunkSize) {
		if err := c.send(chunk); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}

func (c chunkSender) send(chunk []byte) error {
	ctx, cancel := context.WithTimeout(c.ctx, chunkTimeout)
	defer cancel()
	m, err := c.nc.RequestWithContext(ctx, c.subject, chunk)
	// In a cluster, the receiving server's subscription may arrive later than its reply.
	for tries := 0; errors.Is(err, nats.ErrNoResponders) && tries < 100 && ctxtime.Sleep(ctx, 20*time.Millisecond); tries++ {
		m, err = c.nc.RequestWithContext(ctx, c.subject, chunk)
	}
	if err != nil || len(m.Data) == 0 {
		return err
	}
	var reply server.ApiResponse
	if err := json.Unmarshal(m.Data, &reply); err != nil || reply.Error == nil {
		return err
	}
	return reply.Error
}

// replicate adds replicas to a stream that has one, and waits until they have caught up.
func replicate(ctx context.Context, js jetstream.JetStream, config jetstream.StreamConfig, replicas int) error {
	config.Replicas = replicas
	if _, err := js.UpdateStream(ctx, config); err != nil {
		return err
	}
	isBehind := func(p *jetstream.PeerInfo) bool { return !p.Current || p.Lag > 0 }
	for ctxtime.Sleep(ctx, 20*time.Millisecond) {
		if s, err := js.Stream(ctx, config.Name); err == nil {
			if c := s.CachedInfo().Cluster; c != nil && c.Leader != "" && len(c.Replicas) == replicas-1 && !slices.ContainsFunc(c.Replicas, isBehind) {
				return nil
			}
		}
	}
	return ctx.Err()
}
