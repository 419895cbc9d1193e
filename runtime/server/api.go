package server

import (
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// This file defines the JetStream API messages that Muster encodes and decodes directly, without
// the nats.go jetstream client. They have only the fields that Muster uses.

// GetRequest is the body of a request to the JetStream API STREAM.MSG.GET.
type GetRequest struct {
	LastFor string `json:"last_by_subj,omitzero"` // get the last message on this subject
	NextFor string `json:"next_by_subj,omitzero"` // get the first message on this subject at or after Seq
	Seq     uint64 `json:"seq,omitzero"`          // on its own: get the message with this sequence number
}

// GetReply is the reply to a [GetRequest].
type GetReply struct {
	Error   *jetstream.APIError `json:"error"`
	Message struct {
		Subject string    `json:"subject"`
		Seq     uint64    `json:"seq"`
		Header  []byte    `json:"hdrs"`
		Data    []byte    `json:"data"`
		Time    time.Time `json:"time"`
	} `json:"message"`
}

// Ack is JetStream's acknowledgement of a publish.
type Ack struct {
	Error     *jetstream.APIError `json:"error"`
	Seq       uint64              `json:"seq"`
	Duplicate bool                `json:"duplicate"`
}

// DecodeAck decodes the acknowledgement of a publish to a stream. isNew is false if the stream
// discarded the message as a duplicate.
func DecodeAck(reply *nats.Msg) (isNew bool, err error) {
	var ack Ack
	if err := json.Unmarshal(reply.Data, &ack); err != nil {
		return false, err
	}
	if ack.Error != nil {
		return false, ack.Error
	}
	return !ack.Duplicate, nil
}

// Position is the part of a STREAM.INFO reply that shows where the stream ends.
type Position struct {
	Created time.Time `json:"created"`
	State   struct {
		Messages uint64            `json:"messages"`
		LastSeq  uint64            `json:"last_seq"`
		LastTime time.Time         `json:"last_ts"`
		Subjects map[string]uint64 `json:"subjects"` // message counts for the request's subject filter
	} `json:"state"`
	Error *jetstream.APIError `json:"error"`
}

// Tip returns the stream's creation time and the sequence and time of its last message. It leaves
// unset the fields that p has no data for: Asked (when the info was requested) and Alone (the
// stream is not replicated).
func (p Position) Tip() Tip {
	return Tip{Created: p.Created, Last: p.State.LastSeq, Stored: p.State.LastTime}
}

// TTL formats d as a NATS message TTL. It rounds up to whole seconds, because NATS truncates
// fractions and would expire the message early.
func TTL(d time.Duration) string {
	return (d + time.Second - 1).Truncate(time.Second).String()
}

// SequenceIn parses the number at the end of a JetStream error description, such as "wrong last
// sequence: 42". The server reports the conflicting sequence number in no other form. SequenceIn
// returns 0 if there is no number; a caller that needs the sequence must then read it from the
// stream.
func SequenceIn(description string) uint64 {
	n, err := strconv.ParseUint(description[strings.LastIndexByte(description, ' ')+1:], 10, 64)
	if err != nil {
		return 0
	}
	return n
}
