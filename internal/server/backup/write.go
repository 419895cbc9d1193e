package backup

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/custom"
	"muster/internal/flow"
	"muster/internal/seal"
	"muster/internal/server/audit"
	"muster/internal/server/level"
	"muster/internal/server/users"
	"muster/runtime/server"
	"muster/wire"
)

const requestTimeout = 10 * time.Second

// Cluster is the part of a backup that comes from the nodes of `muster server`. It is the zero value for
// other NATS servers, and has no functions if the node runs an earlier release.
type Cluster struct {
	Directory users.Page
	ReadAudit func(audit.Query) (audit.Page, error)
	Sign      func(users.SignRequest) (mac []byte, err error)
}

// Write writes a backup of the account that nc is connected to, while Muster keeps running. It
// contains every change that was acknowledged before the call.
func Write(ctx context.Context, out io.Writer, nc *nats.Conn, cluster Cluster) (Summary, error) {
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(requestTimeout))
	if err != nil {
		return Summary{}, err
	}
	streams, err := listStreams(ctx, js)
	if err != nil {
		return Summary{}, err
	}
	header := Header{formatClear, rand.Text(), time.Now().UTC(), cluster.Directory.Pin}
	maySeal := header.Pin == "" || cluster.Sign != nil // a node's backup in formatSealed always has a MAC
	if maySeal {
		header.Version, err = currentFormat(ctx, nc, streams)
	}
	if err != nil {
		return Summary{}, err
	}
	compressor, _ := gzip.NewWriterLevel(out, gzip.BestSpeed) // the level is valid
	digest := sha256.New()
	w := &writer{js: js, encoder: json.NewEncoder(io.MultiWriter(compressor, digest)), copied: map[string]uint64{}}
	w.emit(record{Header: &header})
	for _, u := range cluster.Directory.Users {
		if w.emit(record{User: &u}); u.Revoked == nil {
			w.Users++
		}
	}
	for _, s := range streams {
		if err := w.copyStream(ctx, s); err != nil {
			return Summary{}, fmt.Errorf("back up stream %s: %w", s.Config.Name, err)
		}
	}
	if format := formatOf(w.level, w.isSealed); maySeal && format > header.Version {
		header.Version = format
		w.emit(record{Header: &header})
	}
	if cluster.ReadAudit != nil && header.Version >= formatSealed {
		if err := audit.Merge(audit.OwnSources(), audit.Filter{}, cluster.ReadAudit, w.copyAudit); err != nil {
			return Summary{}, fmt.Errorf("back up the audit: %w", err)
		}
	}
	end := record{End: true}
	if w.Authenticated = cluster.Sign != nil; w.Authenticated && w.err == nil {
		if end.MAC, err = cluster.Sign(users.SignRequest{ID: header.ID, Digest: digest.Sum(nil)}); err != nil {
			return Summary{}, fmt.Errorf("authenticate the backup: %w", err)
		}
	}
	w.emit(end)
	return w.Summary, errors.Join(w.err, compressor.Close())
}

// currentFormat returns the format that the cluster needs at the start of the backup.
func currentFormat(ctx context.Context, nc *nats.Conn, streams []*jetstream.StreamInfo) (int, error) {
	isSealed, err := hasMarker(ctx, nc, streams)
	if err != nil {
		return 0, err
	}

	ctx, cancel := flow.WithSilence(ctx, nc, requestTimeout)
	defer cancel()
	stored, err := level.Read(ctx, nc)
	return formatOf(stored.Level, isSealed), err
}

// hasMarker reports whether the cluster seals its secrets.
func hasMarker(ctx context.Context, nc *nats.Conn, streams []*jetstream.StreamInfo) (bool, error) {
	name := wire.BucketStream(wire.BucketSecrets)
	if !slices.ContainsFunc(streams, func(s *jetstream.StreamInfo) bool { return s.Config.Name == name }) {
		return false, nil
	}
	m, err := getMessage(ctx, nc, name, server.GetRequest{NextFor: secretsPrefix + seal.Marker, Seq: 1})
	if err != nil {
		return false, fmt.Errorf("read stream %s: %w", name, err)
	}
	return m != nil, nil
}

func (w *writer) copyAudit(source string, e audit.Entry) error {
	class, _ := audit.ClassOf(source)
	w.emit(record{Audit: &audit.Stored{Class: class, Entry: e}})
	return w.err
}

// copyFirst lists the streams whose messages refer to the contents of other streams, or are about
// to change them. Streams are copied one after another, so whatever they refer to is then in the
// backup too. The events streams come last; see copyStream. So does the level, which is then at least
// that of the data.
var copyFirst = []string{
	wire.StreamTriggers, wire.BucketStream(wire.BucketApps), wire.BucketStream(wire.BucketRollouts), wire.BucketStream(wire.BucketRacks),
	wire.BucketStream(wire.BucketWanted), wire.BucketStream(wire.BucketDeployments), // they refer to files and secrets
}

// isMusters reports whether a stream belongs to Muster, and not to another application.
func isMusters(stream string) bool {
	return strings.HasPrefix(stream, wire.BucketStream("muster_")) || strings.HasPrefix(stream, "MUSTER_")
}

// listStreams returns Muster's streams in the order in which to copy them.
func listStreams(ctx context.Context, js jetstream.JetStream) (all []*jetstream.StreamInfo, err error) {
	// The list of names includes streams without a leader, so that a backup never silently lacks one.
	names := js.StreamNames(ctx)
	for name := range names.Name() {
		if !isMusters(name) || err != nil {
			continue
		}
		var s jetstream.Stream
		if s, err = js.Stream(ctx, name); err != nil {
			err = fmt.Errorf("open stream %s: %w", name, err)
		} else {
			all = append(all, s.CachedInfo())
		}
	}
	if names.Err() != nil {
		return nil, fmt.Errorf("list the streams: %w", names.Err())
	}
	if err == nil && len(all) == 0 {
		err = errors.New("these servers hold none of Muster's streams; check the context")
	}
	rank := func(s *jetstream.StreamInfo) int {
		if i := slices.Index(copyFirst, s.Config.Name); i >= 0 {
			return i
		} else if strings.HasPrefix(s.Config.Name, custom.SourceStream("")) { // its messages become triggers
			return -1
		} else if custom.IsEventStream(s.Config.Name) || s.Config.Name == level.Stream {
			return len(copyFirst) + 1
		}
		return len(copyFirst)
	}
	slices.SortStableFunc(all, func(a, b *jetstream.StreamInfo) int { return cmp.Compare(rank(a), rank(b)) })
	return all, err
}

type writer struct {
	Summary
	js       jetstream.JetStream
	isSealed bool // the backup holds [seal.Marker]
	level    int  // the cluster level that it holds
	encoder  *json.Encoder
	err      error             // the first error of encoder
	copied   map[string]uint64 // the last sequence of each stream that has been copied
}

func (w *writer) emit(r record) {
	if w.err == nil {
		w.err = w.encoder.Encode(r)
	}
}

// copyStream copies one stream. atStart is its info from the start of the backup.
func (w *writer) copyStream(ctx context.Context, atStart *jetstream.StreamInfo) error {
	name := atStart.Config.Name
	stream, err := w.js.Stream(ctx, name)
	if err != nil {
		return err
	}
	config, last := stream.CachedInfo().Config, stream.CachedInfo().State.LastSeq
	w.emit(record{Stream: &config})
	visit := func(m *message, header nats.Header) error {
		last = max(last, m.Seq)
		w.isSealed = w.isSealed || m.Subject == secretsPrefix+seal.Marker
		if m.Subject == level.Subject {
			stored, err := level.Decode(m.Data)
			if err != nil {
				return err
			}
			w.level = stored.Level
		}
		if source, seq := sourceOf(header); custom.IsEventStream(name) && m.Seq > atStart.State.LastSeq && seq > w.copied[source] {
			return nil // the event's change was made after its bucket was copied
		}
		w.emit(record{Message: m})
		w.Messages++
		return w.err
	}
	if config.Retention == jetstream.LimitsPolicy {
		err = (&streamReader{js: w.js, stream: stream, visit: visit}).run(ctx)
	} else { // a consumer would take the messages of a work queue
		err = w.getEach(ctx, name, last, visit)
	}
	w.emit(record{LastSeq: &last})
	w.copied[name] = last
	w.Streams++
	return cmp.Or(err, w.err)
}

// sourceOf returns the stream and the sequence from which an event was copied.
func sourceOf(header nats.Header) (stream string, seq uint64) {
	if fields := strings.Fields(header.Get(wire.HeaderStreamSource)); len(fields) >= 2 {
		seq, _ = strconv.ParseUint(fields[1], 10, 64)
		return fields[0], seq
	}
	return "", 0
}

// getEach visits a stream's messages up to last, with one request for each.
func (w *writer) getEach(ctx context.Context, stream string, last uint64, visit func(*message, nats.Header) error) error {
	for seq := uint64(0); ; {
		m, err := nextMessage(ctx, w.js.Conn(), stream, seq)
		if err != nil || m == nil || m.Seq > last {
			return err
		}
		if err := visit(m, nil); err != nil {
			return err
		}
		seq = m.Seq
	}
}

// nextMessage asks a stream's leader for the first message after seq. It returns nil if there is none.
func nextMessage(ctx context.Context, nc *nats.Conn, stream string, seq uint64) (*message, error) {
	return getMessage(ctx, nc, stream, server.GetRequest{NextFor: ">", Seq: seq + 1})
}

func getMessage(ctx context.Context, nc *nats.Conn, stream string, request server.GetRequest) (*message, error) {
	ctx, cancel := flow.WithSilence(ctx, nc, requestTimeout)
	defer cancel()
	var got server.GetReply
	switch err := requestJSON(ctx, nc, wire.APIMessageGet(stream), request, &got); {
	case err != nil:
		return nil, cmp.Or(context.Cause(ctx), err)
	case got.Error == nil:
		return (*message)(&got.Message), nil
	case got.Error.ErrorCode == server.CodeNoMessage:
		return nil, nil //nolint:nilnil // see above
	}
	return nil, got.Error
}

func requestJSON[In, Out any](ctx context.Context, nc *nats.Conn, subject string, body In, reply *Out) error {
	data, err := json.Marshal(body)
	if err != nil {
		return err
	}
	m, err := nc.RequestWithContext(ctx, subject, data)
	if err != nil {
		return err
	}
	return json.Unmarshal(m.Data, reply)
}

// encodeHeader returns a header in NATS wire format, or nil if it is empty.
func encodeHeader(h nats.Header) []byte {
	if len(h) == 0 {
		return nil
	}
	b := bytes.NewBufferString("NATS/1.0\r\n")
	for name, values := range h {
		for _, value := range values {
			b.WriteString(name + ": " + value + "\r\n")
		}
	}
	b.WriteString("\r\n")
	return b.Bytes()
}
