package events

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/server"
	"muster/wire"
)

// This file decodes the two JetStream API replies that show how far a bucket has been copied: the
// events stream's info, and the last event that was copied from the bucket.

// levelSourceSeq is the JetStream API level (nats-server 2.15) from which stream info includes each
// source's sequence. Such a server also detects by itself that a source was recreated.
const levelSourceSeq = 5

// streamInfo is the part of the events stream's info that this package uses.
type streamInfo struct {
	Created time.Time    `json:"created"`
	Sources []sourceInfo `json:"sources"`
	State   struct {
		LastTime time.Time `json:"last_ts"`
	} `json:"state"`
	Config struct {
		Sources  []sourceInfo `json:"sources"` // only Name is set
		Metadata struct {
			Level string `json:"_nats.level"`
		} `json:"metadata"`
	} `json:"config"`
	Error *jetstream.APIError `json:"error"`
}

// sourceInfo is the state of one source of a stream.
type sourceInfo struct {
	Name   string `json:"name"`
	Seq    uint64 `json:"seq"`    // the last source sequence that was copied; 0 below levelSourceSeq
	Lag    uint64 `json:"lag"`    // messages that were pending when the last one arrived
	Active int64  `json:"active"` // nanoseconds since the last message or heartbeat; negative if there was none
}

// level returns the JetStream API level of the server that replied, or 0 if it is unknown.
func (i *streamInfo) level() int {
	level, _ := strconv.Atoi(i.Config.Metadata.Level)
	return level
}

// findSource returns the element of sources with the given stream name, or nil.
func findSource(sources []sourceInfo, stream string) *sourceInfo {
	for i := range sources {
		if sources[i].Name == stream {
			return &sources[i]
		}
	}
	return nil
}

// lastEvent is the newest event that was copied from one bucket.
type lastEvent struct {
	revision uint64    // its sequence in the bucket; 0 if the events stream holds no such event
	stored   time.Time // when the events stream stored it
	header   nats.Header
	data     []byte
}

// lastEventRequest returns the request for the bucket's last event.
func (s *Source) lastEventRequest() *nats.Msg {
	body, err := json.Marshal(server.GetRequest{LastFor: wire.EventSubject(wire.EventKind(s.spec.EventType), "*")})
	if err != nil {
		panic(err) // unreachable: the struct holds only a valid subject
	}
	return &nats.Msg{Subject: wire.APIMessageGet(s.spec.EventStream().Name), Data: body}
}

// readLastEvent requests the bucket's last event and waits for the reply.
func (s *Source) readLastEvent(ctx context.Context) (lastEvent, error) {
	req := s.lastEventRequest()
	event, ok := parseLastEvent(s.link.NC.RequestWithContext(ctx, req.Subject, req.Data))
	if !ok {
		return event, errors.New("cannot read the bucket's last event")
	}
	return event, nil
}

// parseLastEvent decodes the result of a lastEventRequest. ok is false if the request failed or the
// reply is malformed. If there is no event, ok is true and the event is zero.
func parseLastEvent(reply *nats.Msg, err error) (event lastEvent, ok bool) {
	var got server.GetReply
	if err != nil || json.Unmarshal(reply.Data, &got) != nil {
		return event, false
	}
	if got.Error != nil {
		return event, got.Error.ErrorCode == server.CodeNoMessage
	}
	header, err := nats.DecodeHeadersMsg(got.Message.Header)
	if err != nil {
		return event, false
	}
	// Nats-Stream-Source has the form "<stream> <sequence> ...".
	origin := strings.Fields(header.Get(wire.HeaderStreamSource))
	if len(origin) < 2 {
		return event, false
	}
	revision, err := strconv.ParseUint(origin[1], 10, 64)
	return lastEvent{revision, got.Message.Time, header, got.Message.Data}, err == nil
}
