package queue

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime/internal/reader"
	"muster/runtime/internal/syncx"
	"muster/runtime/link"
	"muster/runtime/server"
	"muster/wire"
)

// Puller fetches messages from a durable JetStream consumer. It has a fixed number of slots, one
// for each message in progress, and requests only as many messages as it has free slots. Messages
// therefore never wait in a local buffer while another process could handle them.
type Puller struct {
	link       *link.Link // the NATS connection
	durable    *Durable   // the consumer: its desired config and its cached state
	handle     func(m *Message)
	wake       chan struct{}
	connection uint64 // link.Changes, the count of connects and disconnects, when inbox was created

	mu           sync.Mutex
	inbox        *nats.Subscription // receives the replies to pull requests
	free         int                // number of free slots
	requested    int                // messages requested but not yet received
	lastActivity time.Time          // when the current pull request was sent or last got a reply
}

const (
	pullExpires   = 5 * time.Second // lifetime of a pull request on the server
	pullHeartbeat = 2 * time.Second // interval of the server's idle heartbeats
	pullSilence   = 5 * time.Second // a pull request without replies for this long is presumed lost
)

// NewPuller returns a Puller with the given number of slots. It must be called before
// [Durable.Run]. handle receives each message and must not block. Each message occupies a slot
// until [Puller.Release] is called.
func NewPuller(l *link.Link, d *Durable, slots int, handle func(*Message)) *Puller {
	p := &Puller{link: l, durable: d, handle: handle, free: slots, wake: make(chan struct{}, 1)}
	d.wake = append(d.wake, p.signal)
	return p
}

// Run fetches messages until ctx is done. Messages that the server has already sent by then are
// still passed to handle.
func (p *Puller) Run(ctx context.Context) {
	if err := p.ensureInbox(); err != nil {
		p.link.Log.Error("cannot subscribe to pull replies; no messages will be processed", "consumer", p.durable.desired.Durable, "cause", err)
		return
	}
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for ctx.Err() == nil {
		p.pull()
		select {
		case <-ctx.Done():
		case <-p.wake:
		case <-tick.C:
		}
	}
	reader.Drain(p.inbox)
}

// ensureInbox subscribes to a new inbox on the first call and after each reconnect. A server may
// keep pull requests from an earlier connection. With the old inbox, those would deliver more
// messages than there are free slots.
func (p *Puller) ensureInbox() error {
	connection := p.link.Changes.Load()
	if p.inbox != nil {
		if connection == p.connection {
			return nil
		}
		reader.Drain(p.inbox)
	}
	inbox, err := p.link.NC.Subscribe(p.link.NC.NewInbox(), p.receive)
	if err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.inbox, p.connection, p.requested = inbox, connection, 0
	return nil
}

// pull sends a pull request for all free slots, unless the consumer is unusable or an earlier
// request is still outstanding.
func (p *Puller) pull() {
	if !p.durable.usable() || p.ensureInbox() != nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.requested > 0 && time.Since(p.lastActivity) > pullSilence {
		p.requested = 0
		p.durable.Poll() // the consumer may have been deleted
	}
	if p.requested > 0 || p.free <= 0 {
		return
	}
	body := fmt.Appendf(nil, `{"batch":%d,"expires":%d,"idle_heartbeat":%d}`, p.free, pullExpires, pullHeartbeat)
	subject := wire.APIConsumerNext(p.durable.stream, p.durable.desired.Durable)
	if err := p.link.NC.PublishRequest(subject, p.inbox.Subject, body); err != nil {
		return
	}
	p.requested, p.lastActivity = p.free, time.Now()
}

// receive handles a delivered message or a status reply to a pull request.
func (p *Puller) receive(msg *nats.Msg) {
	status := server.StatusOf(msg)
	if status == "" {
		p.mu.Lock()
		p.free--
		if msg.Sub == p.inbox {
			p.requested = max(p.requested-1, 0)
			p.lastActivity = time.Now()
		}
		done := p.requested == 0
		p.mu.Unlock()
		if done {
			p.signal()
		}
		meta, err := msg.Metadata()
		if err != nil {
			p.link.Log.Warn("ignoring a message without JetStream metadata", "consumer", p.durable.desired.Durable, "cause", err)
			p.Release()
			return
		}
		p.handle(newMessage(p.link, p.durable.source, msg, meta))
		return
	}
	p.mu.Lock()
	if msg.Sub != p.inbox { // a status for a pull request from an earlier connection
		p.mu.Unlock()
		return
	}
	p.lastActivity = time.Now()
	// Status 100 is an idle heartbeat. Any other status ends the pull request: it has expired, the
	// consumer was deleted, or the consumer's leader has changed.
	if status != "100" {
		p.requested = 0
	}
	p.mu.Unlock()
	switch status {
	case "100":
	case "408", "404": // expired, or no messages
		p.signal()
	default:
		// Refresh the cached state of the stream (source) and of the consumer.
		p.durable.source.Look() // the stream may have been deleted, and even recreated by another process
		p.durable.Poll()
	}
}

// Release frees one slot. Call it once for each message that was passed to handle.
func (p *Puller) Release() {
	p.mu.Lock()
	p.free++
	idle := p.requested == 0
	p.mu.Unlock()
	if idle {
		p.signal()
	}
}

func (p *Puller) signal() { syncx.Signal(p.wake) }
