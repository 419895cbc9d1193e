package host

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/internal/fn/letter"
	"muster/internal/fn/source"
	"muster/runtime/server"
	"muster/runtime/spec"
	"muster/wire"
)

// This file and source_relay.go relay the messages of the function's subscriptions from its source stream to the triggers
// stream. Each batch is read from the start of the stream, published with ids that depend only on the
// messages, and purged. A replica that dies in between leaves its successor nothing but to repeat that.

const (
	claimPrefix = "_source."
	// idlePoll is the time between two checks of the stream by a replica that does not relay.
	idlePoll = time.Second
	// unmatchedAge is how long a message that matches no subscription waits for a newer replica.
	unmatchedAge = 10 * time.Minute
	// restoredBefore is how much older than its stream a message must be to come from a backup. It allows
	// for the difference between two servers' clocks.
	restoredBefore = 100 * time.Millisecond
)

// claim is stored for a subscription before a batch is published. A repeat is recognized only while the
// idempotency record of the first attempt lasts, so the triggers expire counting from At. Messages
// that no claim covers have never been published, and can wait for any time.
type claim struct {
	Through time.Time `json:"through"` // when the batch's last message was stored
	At      time.Time `json:"at"`
}

// sources serves the function's subscriptions.
type sources struct {
	*host
	stream    string
	patterns  []string
	announced bool                   // the registry has the patterns of this replica
	subjects  int                    // of the stream, at the last check
	problem   atomic.Pointer[string] // why the messages are not being stored; "" if they are

	ahead        map[string]readAhead // by filter
	firstTurn    int                  // the subscription that is relayed first
	movedAt      time.Time            // when a message last left the stream
	hasMessages  chan struct{}        // wakes keepRoom
	reportedFull time.Time

	unrecordedFull atomic.Pointer[time.Time] // see [sources.losses]
}

func newSources(h *host) *sources {
	s := &sources{host: h, stream: custom.SourceStream(h.def.Name), patterns: h.def.Grants().Sources}
	s.ahead, s.hasMessages = map[string]readAhead{}, make(chan struct{}, 1)
	s.problem.Store(new("not started yet"))
	return s
}

// checks fails until messages are stored, because earlier ones never reach the function.
func (s *sources) checks() []spec.Check {
	if len(s.patterns) == 0 {
		return nil
	}
	problem := *s.problem.Load()
	return []spec.Check{{Name: "subscriptions", OK: problem == "", Detail: problem}}
}

// run relays messages until ctx ends.
func (s *sources) run(ctx context.Context) {
	for len(s.patterns) > 0 && ctx.Err() == nil {
		info, err := s.subscribe(ctx)
		pause, problem := idlePoll, ""
		if err != nil {
			pause, problem = unreadyInterval, wire.AsError(err).Message
		}
		s.problem.Store(&problem)

		hasMessages := info != nil && info.State.Msgs > 0
		if hasMessages {
			signal(s.hasMessages)
		}
		if !hasMessages || !s.relays() {
			clear(s.ahead)
		}

		if info != nil && s.relays() {
			moved, err := s.relayAll(ctx, info)
			if moved {
				s.movedAt = time.Now()
			}
			if err != nil && wire.AsError(err).Code == wire.Busy && time.Since(s.movedAt) < idlePoll {
				err = nil // the function is working off its queue
			}
			if ctx.Err() == nil {
				s.problems.attempted(claimPrefix, "passing on the messages of its subscriptions", err)
			}
			if moved {
				continue
			} else if err == nil {
				pause = pollInterval
			}
		}
		ctxtime.Sleep(ctx, pause)
	}
}

// subscribe has the registry set up the stream, if necessary, and returns the stream's state. It may
// return that together with an error.
func (s *sources) subscribe(ctx context.Context) (*jetstream.StreamInfo, error) {
	info, err := s.info(ctx)
	if info != nil { // muster function remove takes the subjects away, also from a replica that is only cut off
		s.announced, s.subjects = s.announced && (len(info.Config.Subjects) > 1 || s.subjects <= 1), len(info.Config.Subjects)
	}
	if err != nil || s.announced && s.isCaptured(info) {
		return info, err
	}
	var request custom.Subscribe
	if !s.announced { // only once, or the replicas of two versions would keep undoing each other's patterns
		request.Only = s.patterns
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	for _, pattern := range s.patterns {
		if err := s.askRegistry(ctx, custom.SubscribeSubject(s.def.Name, pattern), request, nil); err == nil {
			continue
		} else if wire.AsError(err).Retryable() && s.isCaptured(info) { // a restart does not need the registry
			return info, nil
		} else {
			return info, err
		}
	}
	s.announced = true
	return info, nil
}

func (s *sources) info(ctx context.Context) (*jetstream.StreamInfo, error) {
	link, began := s.bus.Account().Link(), time.Now()
	ctx, cancel := context.WithTimeout(ctx, link.Timeout())
	defer cancel()
	info, err := s.bus.Account().Info(ctx, s.stream)
	if err != nil && link.DeniedPublish(wire.APIStreamInfo(s.stream), began) {
		return nil, wire.Errorf(wire.Unavailable, "%s", s.userAdvice())
	}
	return info, err
}

// isCaptured reports whether the stream takes the messages of every pattern. A stream with a single
// subject gets them through the grants, which the check of the permissions covers.
func (s *sources) isCaptured(info *jetstream.StreamInfo) bool {
	isMissing := func(pattern string) bool {
		return !slices.ContainsFunc(info.Config.Subjects, func(subject string) bool { return wire.Within(pattern, subject) })
	}
	return info != nil && (len(info.Config.Subjects) == 1 || !slices.ContainsFunc(s.patterns, isMissing))
}

// trigger returns the trigger for a message.
func (s *sources) trigger(sub core.Subscription, m wire.Revision, expires time.Time) (*nats.Msg, error) {
	key, _ := source.Key(sub.Subject, m.Key) // the message was read with that filter
	if err := source.CheckKey(key); err != nil {
		return nil, err
	}
	r, err := source.Decode(m.Key, m.Header, m.Value)
	if err != nil {
		return nil, err
	} else if r.ID == "" {
		r.ID = storedID(m)
	}
	header := nats.Header{
		wire.HeaderCESpecVersion: {"1.0"}, wire.HeaderCEID: {r.ID}, wire.HeaderCESource: {wire.EventSource("subjects")},
		wire.HeaderCEType: {wire.Subject(s.def.Name, sub.Op)}, wire.HeaderExpires: {expires.Format(time.RFC3339)},
		nats.MsgIdHdr: {s.stream + "." + storedID(m)},
	}
	if r.ContentType != "" {
		header.Set(wire.HeaderCEDataContentType, wire.EncodeHeader(r.ContentType))
	}
	if r.Trace != "" {
		header.Set(wire.HeaderTraceparent, r.Trace)
	}
	return &nats.Msg{Subject: wire.TriggerSubject(s.def.Name, sub.Op, wire.EscapeKey(key)), Header: header, Data: r.Body}, nil
}

// storedID identifies a stored message. It includes the time, because a recreated stream reuses sequences.
func storedID(m wire.Revision) string {
	return strconv.FormatInt(m.Time.UnixNano(), 36) + "-" + strconv.FormatUint(m.Revision, 10)
}

// rejectUnmatched dead-letters the first messages of a batch that have waited for a subscription in
// vain, and returns their number.
func (s *sources) rejectUnmatched(ctx context.Context, batch []wire.Revision) (int, error) {
	for i, m := range batch {
		isMatched := slices.ContainsFunc(s.patterns, func(p string) bool { _, ok := source.Key(p, m.Key); return ok })
		if isMatched || s.now().Sub(m.Time) <= unmatchedAge {
			return i, nil
		}

		reason := wire.Invalid("subject", "the function does not subscribe to %.200q; subscribe to it, or withdraw its grant", m.Key)
		if err := s.reject(ctx, m, reason); err != nil {
			return i, err
		}
	}
	return len(batch), nil
}

// reject stores a dead letter for a message that cannot become a request.
func (s *sources) reject(ctx context.Context, m wire.Revision, e *wire.Error) error {
	body, err := json.Marshal(struct {
		Subject string `json:"subject"`
		Data    string `json:"data"`
	}{m.Key, string(m.Value)}, jsontext.AllowInvalidUTF8(true))
	if err != nil {
		return fmt.Errorf("encode a dead letter: %w", err)
	}
	return s.publish(ctx, s.letters.DeadJob(letter.JobUnreadable, "in-"+storedID(m), "message", body, e))
}

// next implements [scan.Next]. The result's Key is the message's whole subject.
func (s *sources) next(ctx context.Context, filter string, after uint64) (wire.Revision, error) {
	var got server.GetReply
	body, err := json.Marshal(server.GetRequest{NextFor: filter, Seq: after + 1})
	if err == nil {
		err = s.bus.Account().Link().Ask(ctx, wire.APIMessageGet(s.stream), body, &got)
	}
	switch {
	case err != nil:
		return wire.Revision{}, server.AsUnavailable("stream "+s.stream, err)
	case got.Error != nil && got.Error.ErrorCode == server.CodeNoMessage:
		return wire.Revision{}, nil
	case got.Error != nil:
		return wire.Revision{}, server.AsUnavailable("stream "+s.stream, got.Error)
	}
	m := got.Message
	// The server stores headers that no client can decode. Such a message counts as one without headers.
	header, _ := nats.DecodeHeadersMsg(m.Header)
	return wire.Revision{Key: m.Subject, Revision: m.Seq, Value: m.Data, Header: header, Time: m.Time}, nil
}

// purge removes the messages that match filter, up to the sequence last, and reports whether there were any.
func (s *sources) purge(ctx context.Context, filter string, last uint64) (purged bool, err error) {
	var reply struct {
		server.Ack
		Purged uint64 `json:"purged"`
	}
	err = s.bus.Account().Link().Ask(ctx, wire.APIPurge(s.stream), fmt.Appendf(nil, `{"filter":%q,"seq":%d}`, filter, last+1), &reply)
	if err == nil && reply.Error != nil {
		err = reply.Error
	}
	if err != nil {
		return false, server.AsUnavailable("stream "+s.stream, err)
	}
	return reply.Purged > 0, nil
}
