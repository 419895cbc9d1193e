package kv

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/server"
	"muster/wire"
)

// This file is about how far the events stream has read each bucket. A server of 2.15 and later says so itself. An older one says
// it in a header of the last event that it made of a bucket, for those who may read events; the others go by the signs of life
// that it tells of its sources.

// levelTells is the API level from which on a server tells how far a stream's sources are, and notices itself when one was made anew.
const levelTells = 5

// eventsPosition is what the events stream's info says of how far it is.
type eventsPosition struct {
	Created time.Time        `json:"created"`
	Sources []sourcePosition `json:"sources"`
	State   struct {
		LastTime time.Time `json:"last_ts"`
	} `json:"state"`
	Config struct {
		Sources  []sourcePosition `json:"sources"`
		Metadata struct {
			Level string `json:"_nats.level"`
		} `json:"metadata"`
	} `json:"config"`
	Error *jetstream.APIError `json:"error"`
}

type sourcePosition struct {
	Name   string `json:"name"`
	Seq    uint64 `json:"seq"`    // the last one that is stored
	Lag    uint64 `json:"lag"`    // how many were behind the last one that came
	Active int64  `json:"active"` // how long ago it or a heartbeat was, in ns; negative when none has come yet
}

// tells says whether the sources' Seq is meant.
func (p *eventsPosition) tells() bool { return p.level() >= levelTells }

func (p *eventsPosition) level() int {
	level, _ := strconv.Atoi(p.Config.Metadata.Level)
	return level
}

func (p *eventsPosition) source(stream string) (sourcePosition, bool) {
	for _, s := range p.Sources {
		if s.Name == stream {
			return s, true
		}
	}
	return sourcePosition{}, false
}

func (p *eventsPosition) takes(stream string) bool {
	return slices.ContainsFunc(p.Config.Sources, func(s sourcePosition) bool { return s.Name == stream })
}

// lastEvent is the last event of a bucket's revisions.
type lastEvent struct {
	revision uint64 // 0: none is stored
	stored   time.Time
	header   nats.Header
	data     []byte
}

// lastEventOf asks for the last event of a bucket's revisions.
func lastEventOf(k *Bucket) *nats.Msg {
	body, err := json.Marshal(server.Get{LastFor: wire.EventSubject(wire.EventKind(k.spec.EventType), "*")})
	if err != nil {
		panic(err) // of a struct with a text
	}
	return &nats.Msg{Subject: wire.APIMessageGet(wire.StreamEvents), Data: body}
}

// readLastEvent reads the answer to lastEventOf; ok is false when it says nothing.
func readLastEvent(reply *nats.Msg, err error) (e lastEvent, ok bool) {
	var got server.Got
	if err != nil || json.Unmarshal(reply.Data, &got) != nil {
		return e, false
	}
	if got.Error != nil {
		return e, got.Error.ErrorCode == server.CodeNoMessage
	}
	h, err := nats.DecodeHeadersMsg(got.Message.Header)
	if err != nil {
		return e, false
	}
	// The stream, the revision and more, with spaces between them.
	origin := strings.Fields(h.Get(wire.HeaderStreamSource))
	if len(origin) < 2 {
		return e, false
	}
	revision, err := strconv.ParseUint(origin[1], 10, 64)
	return lastEvent{revision, got.Message.Time, h, got.Message.Data}, err == nil
}

// heard takes what the stream's info said, which was asked for at a time, and calls then once the buckets know it.
func (s *Stream) heard(p *eventsPosition, asked time.Time, then func()) {
	s.blocked.Store(p.level() < levelRollups)
	var ask []*Bucket
	for _, spec := range s.spec.Sources {
		if k := s.account.known(spec.Name); k != nil && !p.tells() && p.takes(k.stream) && s.mayRead.Load() {
			ask = append(ask, k)
		}
	}
	s.next(p, asked, ask, then)
}

// next asks for the last event of each of the buckets, one after the other.
func (s *Stream) next(p *eventsPosition, asked time.Time, ask []*Bucket, then func()) {
	if len(ask) == 0 {
		s.taken(p, asked)
		then()
		return
	}
	s.account.link.Requests.Send(lastEventOf(ask[0]), func(reply *nats.Msg, err error) {
		if e, ok := readLastEvent(reply, err); ok {
			for i := range p.Sources {
				if p.Sources[i].Name == ask[0].stream {
					p.Sources[i].Seq = e.revision
				}
			}
		}
		s.next(p, asked, ask[1:], then)
	})
}

// taken tells the buckets how far the events are. While there is no events stream nobody is overtaken; one that is made
// begins at the beginning.
func (s *Stream) taken(p *eventsPosition, asked time.Time) {
	for _, spec := range s.spec.Sources {
		k := s.account.known(spec.Name)
		if k == nil {
			continue
		}
		if p == nil || !p.takes(k.stream) {
			k.taken.free()
			continue
		}
		source, ok := p.source(k.stream)
		if !ok { // a new leader does not tell yet
			k.taken.untold()
			continue
		}
		if !p.tells() && source.Seq == 0 { // we may not read events, or the last one is too old to be kept
			source.Seq = k.taken.signs(asked, source)
		}
		k.taken.tell(source.Seq, p.Created, asked)
	}
}

// mark notes what there is before the stream is asked how far it is.
func (s *Stream) mark() time.Time {
	now := time.Now()
	for _, spec := range s.spec.Sources {
		if k := s.account.known(spec.Name); k != nil {
			k.taken.mark(now)
		}
	}
	return now
}

// askMayRead finds out whether this process may read what is in the stream, once for each link. It is false when the server has not said:
// that is no refusal, and the next one asks again.
func (s *Stream) askMayRead(ctx context.Context) (known bool) {
	now, began := s.account.link.Changes.Load(), time.Now()
	if s.readMu.lock(ctx) != nil {
		return false
	}
	defer s.readMu.unlock()
	if now != 0 && s.mayReadOn == now {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, s.account.link.Timeout())
	defer cancel()
	reply, err := s.account.link.NC.RequestWithContext(ctx, wire.APIUserInfo, nil)
	var info server.User
	if err == nil {
		err = json.Unmarshal(reply.Data, &info)
	}
	p := info.Data.Permissions
	s.mayRead.Store(err == nil && (p == nil || p.Publish.Covers(wire.APIMessageGet(s.spec.Name))))
	if err != nil && !s.account.link.Refused(wire.APIUserInfo, began) {
		return false
	}
	s.mayReadOn = now
	return true
}
