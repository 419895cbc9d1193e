package trigger

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/written"
	"muster/runtime/server"
	"muster/runtime/spec"
	"muster/wire"
)

const (
	letterTimeout = 5 * time.Second // to read, replay or discard one dead letter

	// A page ends once it has taken this long, or its dead letters have this size. Its reply then
	// meets the default deadline, and fits in a message even if every byte must be escaped.
	pageTime  = time.Second
	pageBytes = 128 << 10

	maxCodeLen = 64 // a custom function writes its own dead letters, with any code
)

// DeadLetters lists, shows, replays and discards the messages of the stream MUSTER_DEAD. Its errors
// are [*wire.Error] values. A number that the stream has never assigned gives [wire.RecordNotFound].
type DeadLetters struct{ JS jetstream.JetStream }

// List returns one page of dead letters.
func (d DeadLetters) List(ctx context.Context, page wire.Page) (list wire.DeadLetters, err error) {
	limit, err := spec.CheckPage(page, 1)
	if err != nil {
		return list, err
	}
	var after uint64
	if page.After != "" {
		if after, err = strconv.ParseUint(page.After, 10, 63); err != nil {
			return list, wire.Invalid("after", "after must be the value of next from the previous page: a number")
		}
	}
	if _, err := d.open(ctx); err != nil {
		return list, err
	}
	for began, size := time.Now(), 0; ; {
		m, err := d.read(ctx, server.GetRequest{Seq: after + 1, NextFor: wire.DeadSubjects()})
		if m == nil {
			return list, err
		}
		if n := len(list.Letters); n == limit || size > pageBytes || n > 0 && time.Since(began) > pageTime {
			list.Next = strconv.FormatUint(after, 10)
			return list, nil
		}
		list.Letters = append(list.Letters, lineOf(m))
		after, size = m.Sequence, size+len(m.Subject)+maxCodeLen+len(m.Data)
	}
}

// Show returns dead letter n, with any BGP keys that it holds.
func (d DeadLetters) Show(ctx context.Context, n uint64) (wire.DeadLetter, error) {
	_, m, err := d.find(ctx, n)
	if err != nil {
		return wire.DeadLetter{}, err
	} else if m == nil {
		return wire.DeadLetter{}, errNoLetter(n)
	}
	if isSecret(wire.LiveSubject(m.Subject)) { // older releases kept the whole trigger
		m.Header, m.Data = nats.Header{wire.HeaderDeadError: {m.Header.Get(wire.HeaderDeadError)}, wire.HeaderDeadCode: {m.Header.Get(wire.HeaderDeadCode)}}, nil
	}
	return wire.DeadLetter{DeadLetterLine: lineOf(m), Header: plainHeaders(m.Header), Data: string(m.Data)}, nil
}

// Replay publishes dead letter n as a trigger again, and then deletes it. It fails with
// [wire.InvalidRequest] if the trigger's data was not kept.
//
// If Replay is interrupted between the two steps, the next one uses the same message id, so the
// triggers stream drops it as a duplicate. The id includes the time at which MUSTER_DEAD was
// created, because a recreated stream reuses sequence numbers.
func (d DeadLetters) Replay(ctx context.Context, n uint64) (wire.DeadLetterRemoved, error) {
	s, m, err := d.find(ctx, n)
	if m == nil {
		return wire.DeadLetterRemoved{Number: n}, err
	}
	trigger := FromDeadLetter(m.Subject, m.Header, m.Data)
	// Without its data, a trigger would be another request, such as one without its precondition.
	if isSecret(trigger.Subject) || len(m.Data) == 0 && strings.HasSuffix(m.Header.Get(wire.HeaderDeadError), dataTooLarge) {
		return wire.DeadLetterRemoved{}, wire.Invalid("number", "dead trigger %d cannot be replayed, because its data was not kept; send the request again, and run muster dead discard %[1]d", n)
	}
	ctx, cancel := context.WithTimeout(ctx, letterTimeout)
	defer cancel()
	written.Mark(ctx)
	id := "dead-" + strconv.FormatInt(s.CachedInfo().Created.UnixNano(), 36) + "-" + strconv.FormatUint(n, 10)
	if _, err := publishWithID(ctx, d.JS, trigger, id); err != nil {
		return wire.DeadLetterRemoved{}, server.AsUnavailable("stream "+wire.StreamTriggers, err)
	}
	return wire.DeadLetterRemoved{Number: n, Changed: true, Trigger: trigger.Subject}, d.remove(ctx, s, n)
}

// Discard deletes dead letter n.
func (d DeadLetters) Discard(ctx context.Context, n uint64) (wire.DeadLetterRemoved, error) {
	s, m, err := d.find(ctx, n)
	if m == nil {
		return wire.DeadLetterRemoved{Number: n}, err
	}
	ctx, cancel := context.WithTimeout(ctx, letterTimeout)
	defer cancel()
	written.Mark(ctx)
	return wire.DeadLetterRemoved{Number: n, Changed: true}, d.remove(ctx, s, n)
}

// remove deletes dead letter n. It also succeeds if another caller has deleted it first.
func (d DeadLetters) remove(ctx context.Context, s jetstream.Stream, n uint64) error {
	err := s.DeleteMsg(ctx, n)
	if err == nil {
		return nil
	}
	if m, readErr := d.read(ctx, server.GetRequest{Seq: n}); m == nil && readErr == nil {
		return nil
	}
	return server.AsUnavailable("stream "+wire.StreamDead, err)
}

func (d DeadLetters) open(ctx context.Context) (jetstream.Stream, error) {
	ctx, cancel := context.WithTimeout(ctx, letterTimeout)
	defer cancel()
	s, err := d.JS.Stream(ctx, wire.StreamDead)
	if err != nil {
		e := server.AsUnavailable("stream "+wire.StreamDead, err)
		e.Message += "; is muster serving here?"
		return nil, e
	}
	return s, nil
}

// find returns the stream and dead letter n, which is nil if it has been removed.
func (d DeadLetters) find(ctx context.Context, n uint64) (jetstream.Stream, *jetstream.RawStreamMsg, error) {
	s, err := d.open(ctx)
	if err != nil {
		return nil, nil, err
	}
	if n == 0 || n > s.CachedInfo().State.LastSeq {
		return nil, nil, errNoLetter(n)
	}
	m, err := d.read(ctx, server.GetRequest{Seq: n})
	return s, m, err
}

func errNoLetter(n uint64) error {
	return wire.Errorf(wire.RecordNotFound, "there is no dead trigger %d", n)
}

// read returns a dead letter, or nil if none matches.
//
// It must not use a direct get, as [jetstream.Stream.GetMsg] does. That returns the subject and the
// sequence as headers, after those of the message. A custom function could then make its dead letter
// appear under another function's subject, the only part of it that NATS has authorized.
func (d DeadLetters) read(ctx context.Context, request server.GetRequest) (*jetstream.RawStreamMsg, error) {
	body, err := json.Marshal(request)
	if err != nil {
		return nil, wire.AsError(fmt.Errorf("encode message get: %w", err))
	}
	ctx, cancel := context.WithTimeout(ctx, letterTimeout)
	defer cancel()
	var got server.GetReply
	reply, err := d.JS.Conn().RequestWithContext(ctx, wire.APIMessageGet(wire.StreamDead), body)
	if err == nil {
		err = json.Unmarshal(reply.Data, &got)
	}
	if err == nil && got.Error != nil {
		err = got.Error
	}
	if errors.Is(err, jetstream.ErrMsgNotFound) {
		return nil, nil //nolint:nilnil // see above
	} else if err != nil {
		return nil, server.AsUnavailable("stream "+wire.StreamDead, err)
	}
	m := got.Message
	header, _ := nats.DecodeHeadersMsg(m.Header) // nil if the headers are missing or malformed
	return &jetstream.RawStreamMsg{Subject: m.Subject, Sequence: m.Seq, Header: header, Data: m.Data, Time: m.Time}, nil
}

func lineOf(m *jetstream.RawStreamMsg) wire.DeadLetterLine {
	code := m.Header.Get(wire.HeaderDeadCode)
	deliveries, _ := strconv.Atoi(m.Header.Get(wire.HeaderDeliveries)) // 0 if it is malformed
	return wire.DeadLetterLine{
		Number: m.Sequence, Time: m.Time.UTC(), Subject: m.Subject, Code: strings.ToValidUTF8(code[:min(len(code), maxCodeLen)], "\uFFFD"), Deliveries: deliveries,
	}
}
