package runtime

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nuid"

	"muster/runtime/holder"
	"muster/runtime/pulse"
	"muster/wire"
)

// shares are the further subscriptions by which one replica gets nearly all changes of its function; package holder says why and which.
// They have one queue and one goroutine, which takes the path of all requests.
type shares struct {
	s       *Service
	ops     map[string]*Op                  // that change something, by the subject they listen on
	subs    map[string][]*nats.Subscription // likewise
	have    int                             // shares
	queue   chan *nats.Msg
	passed  sync.Map     // *nats.Msg of ours → func(), to be called when the queue has come to it
	over    atomic.Int64 // how often it was asked for more than it can do
	refused chan struct{}
}

const (
	sharesQueue = 32 << 10
	sharesStep  = 25
	sharesPace  = 5 * time.Millisecond // between two steps
	sharesEnd   = 2 * time.Second      // to take back what was subscribed
	sharesRetry = 30 * time.Second     // after the server has refused signs of life
)

func newShares(s *Service) *shares {
	h := &shares{s: s, ops: map[string]*Op{}, subs: map[string][]*nats.Subscription{}, queue: make(chan *nats.Msg, sharesQueue), refused: make(chan struct{}, 1)}
	for i := range s.fn.Ops {
		if op := &s.fn.Ops[i]; op.Changes && len(s.fn.Workers) == 0 { // where workers write the records, requests are few
			h.ops[wire.RequestSubjects(s.path, op.Name, len(op.IDs))] = op
		}
	}
	return h
}

// run has the share of this replica as it is to be, until ctx ends and all of it is taken back.
func (h *shares) run(ctx context.Context) {
	l, subject := h.s.bus.link, wire.Signs(h.s.path)
	defer l.Tries(subject, func() {
		select {
		case h.refused <- struct{}{}:
		default:
		}
	})()
	told := false
	for ctx.Err() == nil {
		signs := make(chan *nats.Msg, 1024)
		sub, err := l.NC.ChanSubscribe(subject, signs)
		if err != nil {
			return // the connection is closed
		}
		refused := h.share(ctx, subject, signs)
		h.s.queue.Rest(false)
		h.giveBack()
		taken := make(chan struct{})
		h.pass(func() { close(taken) })
		select {
		case <-taken:
		case <-l.Closing.Done():
		}
		drain(sub)
		if !refused {
			return
		}
		if !told {
			h.s.log.Warn("replicas may not hear of each other, and change records more slowly the more there are; make their users anew with muster perms", "subject", subject)
			told = true
		}
		select {
		case <-ctx.Done():
		case <-time.After(sharesRetry):
		}
	}
}

// share goes by signs of life until ctx ends, or they are refused.
func (h *shares) share(ctx context.Context, subject string, signs <-chan *nats.Msg) (refused bool) {
	l := h.s.bus.link
	now := func() time.Duration { return l.Pulse.Awake(time.Now()) }
	r, link, over, holds := holder.New(nuid.Next(), now()), l.Changes.Load(), h.over.Load(), false
	say := func(s holder.Sign) {
		if data, err := json.Marshal(s); err == nil {
			_ = l.NC.Publish(subject, data) // one that is lost is followed by another
		}
	}
	hear := func(m *nats.Msg) {
		var s holder.Sign
		if json.Unmarshal(m.Data, &s) == nil {
			r = r.Hear(s, now())
		}
	}
	defer func() { say(r.Bye()) }()
	lost := l.NC.StatusChanged(nats.RECONNECTING)
	defer l.NC.RemoveStatusListener(lost)
	wait := time.NewTimer(0)
	defer wait.Stop()
	for {
		select {
		case <-ctx.Done():
			return false
		case <-h.refused:
			return true
		case m := <-signs:
			hear(m)
		case <-lost:
		case <-wait.C:
		}
		for len(signs) > 0 { // who has not been read is not silent
			hear(<-signs)
		}
		if !l.NC.IsConnected() {
			h.forget()
			wait.Reset(100 * time.Millisecond)
			continue
		}
		if at := l.Changes.Load(); at != link {
			r, link = r.Linked(now()), at
		}
		if n := h.over.Load(); n != over {
			r, over = r.Busy(now()), n
		}
		var do holder.Do
		r, do = r.Look(now())
		if do.Say != nil {
			say(*do.Say)
			if do.Say.Holds != holds {
				holds = do.Say.Holds
				h.s.log.Info("changes are shared anew", "most_come_here", holds)
			}
		}
		if !h.adjust(do.Shares) {
			do.Wait = sharesPace
		}
		h.s.queue.Rest(!do.Helps)
		wait.Reset(pulse.InStep(do.Wait))
	}
}

// adjust takes one step towards subscribing to each op so many times more than once, and tells whether it is there. All at once would keep the
// server from reading this replica's signs and writes for so long that another one took over, with even more.
func (h *shares) adjust(n int) (reached bool) {
	if h.have == n {
		return true
	}
	h.have = min(max(n, h.have-sharesStep), h.have+sharesStep)
	var gone []*nats.Subscription
	for subject, subs := range h.subs {
		// One goes even on the way up. That has the server forget the listeners of these subjects, which it would else copy for each that comes.
		keep := max(min(h.of(subject), len(subs)-1), 0)
		gone = append(gone, subs[keep:]...)
		h.subs[subject] = slices.Delete(subs, keep, len(subs))
	}
	drain(gone...)
	for subject := range h.ops {
		for len(h.subs[subject]) < h.of(subject) {
			sub, err := h.s.bus.link.NC.ChanQueueSubscribe(subject, wire.QueueGroup(h.s.fn.Name), h.queue)
			if err != nil {
				return true // the connection is closed
			}
			h.subs[subject] = append(h.subs[subject], sub)
		}
	}
	return h.have == n
}

// of is how many subscriptions an op has. One that is not hot does with a tenth: few of its requests meet on one record.
func (h *shares) of(subject string) int {
	if h.ops[subject].Hot() {
		return h.have
	}
	return h.have / 10
}

// giveBack ends all of them: step by step, and the rest at once if the server does not keep up.
func (h *shares) giveBack() {
	for end := time.Now().Add(2 * sharesEnd); !h.adjust(0); {
		if !h.s.bus.link.NC.IsConnected() {
			h.forget()
		} else if time.Now().After(end) {
			h.have = 1
		}
	}
}

// forget drops all of them while there is no connection. The client would send them to the next server at once, which may then answer no
// ping in time, and so on for ever.
func (h *shares) forget() {
	for _, subs := range h.subs {
		for _, s := range subs {
			_ = s.Unsubscribe() // it fails when the connection is closed
		}
	}
	clear(h.subs)
	h.have = 0
}

// take takes requests off the queue, until the connection closes.
func (h *shares) take() {
	for {
		select {
		case <-h.s.bus.link.Closing.Done():
			return
		case m := <-h.queue:
			if m.Sub == nil {
				if passed, ok := h.passed.LoadAndDelete(m); ok {
					passed.(func())()
				}
				continue
			}
			op := h.ops[m.Sub.Subject]
			h.s.receive(op, h.s.metrics[op.Name], m.Subject, m.Reply, m.Data, m.Header)
		}
	}
}

// pass calls f once all is taken that is in the queue now.
func (h *shares) pass(f func()) {
	m := &nats.Msg{}
	h.passed.Store(m, f)
	select {
	case h.queue <- m:
	case <-h.s.bus.link.Closing.Done():
	}
}

// drain ends subscriptions once nothing more comes by them: what the server has sent until then is taken.
func drain(subs ...*nats.Subscription) {
	for _, s := range subs {
		_ = s.Drain() // it fails when the connection is closed
	}
	for end := time.Now().Add(sharesEnd); len(subs) > 0 && time.Now().Before(end); {
		if !subs[0].IsValid() {
			subs = subs[1:]
			continue
		}
		time.Sleep(time.Millisecond)
	}
}
