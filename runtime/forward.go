package runtime

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/custom"
	"muster/runtime/ask"
	"muster/runtime/server"
	"muster/runtime/store"
	"muster/wire"
)

// Forward is like [Bus.AskAt] for an encoded body with headers. It passes on ctx's deadline.
func (b *Bus) Forward(ctx context.Context, subject, replySubject string, header map[string][]string, body []byte, reply any) error {
	replies := make(chan *nats.Msg, 1)
	inbox, err := b.inboxes.join(b.link.NC, replySubject, replies)
	if err != nil {
		return server.NotConnected().Because(err)
	}
	defer b.inboxes.leave(inbox, replySubject)

	if deadline, ok := ctx.Deadline(); ok && header != nil {
		header[wire.HeaderTimeout] = []string{max(time.Until(deadline), time.Millisecond).String()}
	}
	if !store.Awaited(ctx) {
		return fmt.Errorf("request to %s: %w", subject, ErrSilent)
	}
	if err := b.link.NC.PublishMsg(&nats.Msg{Subject: subject, Reply: replySubject, Header: header, Data: body}); err != nil {
		return server.NotConnected().Because(err)
	}

	select {
	case msg := <-replies:
		noResponders := len(msg.Data) == 0 && msg.Header.Get("Status") == "503"
		if !noResponders {
			return ask.Decode(msg, reply)
		}
	case <-inbox.closed:
	case <-ctx.Done():
	}
	return fmt.Errorf("request to %s: %w", subject, ErrSilent)
}

// sharedInboxes receives the replies to forwarded requests. Concurrent requests share a
// subscription, so that no burst of them can reach the server's max_subscriptions.
type sharedInboxes struct {
	mu        sync.Mutex
	byPattern map[string]*sharedInbox
}

// sharedInbox is a subscription that lasts as long as a request waits on it.
type sharedInbox struct {
	sub     *nats.Subscription
	closed  chan struct{}               // closed when sub has ended, as it does with the connection
	waiting map[string]chan<- *nats.Msg // by reply subject; guarded by sharedInboxes.mu
}

// inboxPattern returns the subject of the subscription that receives replySubject.
func inboxPattern(replySubject string) string {
	// A hive's permissions leave no token to name the replica. Replicas that wait for hives at the
	// same time therefore receive each other's replies, and drop them.
	if fromHives := wire.HiveReply("*", "*"); wire.Within(replySubject, fromHives) {
		return fromHives
	}

	// The registry's tokens name the replica and the request.
	if wire.Within(replySubject, custom.RegistryReplies+".*.*") {
		lastDot := strings.LastIndexByte(replySubject, '.')
		return replySubject[:lastDot] + ".*"
	}

	return replySubject
}

// join passes the first message on replySubject to replies, which must have room for it. The caller
// must call leave when it stops waiting.
func (s *sharedInboxes) join(nc *nats.Conn, replySubject string, replies chan<- *nats.Msg) (*sharedInbox, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	pattern := inboxPattern(replySubject)
	if inbox := s.byPattern[pattern]; inbox != nil {
		inbox.waiting[replySubject] = replies
		return inbox, nil
	}

	inbox := &sharedInbox{closed: make(chan struct{}), waiting: map[string]chan<- *nats.Msg{replySubject: replies}}
	sub, err := nc.Subscribe(pattern, func(m *nats.Msg) { s.deliver(inbox, m) })
	if err != nil {
		return nil, err
	}
	sub.SetClosedHandler(func(string) { close(inbox.closed) })
	inbox.sub = sub

	if s.byPattern == nil {
		s.byPattern = map[string]*sharedInbox{}
	}
	s.byPattern[pattern] = inbox
	return inbox, nil
}

func (s *sharedInboxes) leave(inbox *sharedInbox, replySubject string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	delete(inbox.waiting, replySubject)
	if len(inbox.waiting) == 0 {
		_ = inbox.sub.Unsubscribe() // fails only if the connection is closed
		delete(s.byPattern, inbox.sub.Subject)
	}
}

// deliver matches the whole subject, so that a hive cannot answer a request to another hive.
func (s *sharedInboxes) deliver(inbox *sharedInbox, m *nats.Msg) {
	s.mu.Lock()
	defer s.mu.Unlock()

	select {
	case inbox.waiting[m.Subject] <- m:
	default: // no request waits for it, or the request has its reply
	}
}
