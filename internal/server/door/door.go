// Package door keeps all publishers of an embedded NATS server within the shares of the triggers stream,
// which package share defines. Start with [Open].
//
// A subject mapping leads the triggers of custom functions to the door. It passes each on to the stream
// and returns the stream's acknowledgement, or refuses it. It never acknowledges a trigger itself. The
// triggers of the built-in functions go straight to the stream.
package door

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nuid"

	"muster/internal/custom"
	"muster/internal/fn/share"
	"muster/wire"
)

const (
	entrancePrefix = "_DOOR."
	// exitPrefix is mapped away again. The server maps a subject only once, so this reaches the stream.
	exitPrefix = "_ADMITTED."

	// maxWaiting bounds the bytes of the triggers that wait in memory. One queue may take half of what
	// the others leave.
	maxWaiting      = 128 << 20
	waitingOverhead = 512
	maxLanes        = 4096
	// maxSubjects bounds a trigger's subject and reply subject together. The server closes a connection
	// that sends 4 KB of them.
	maxSubjects  = 3500
	closeTimeout = 2 * time.Second

	// strays is the queue of all triggers whose subject cannot name a custom function.
	strays = "*"
)

// Door is the entrance of one server.
type Door struct {
	account         *server.Account
	nc              *nats.Conn
	log             *slog.Logger
	meter           *share.Meter
	entrance, inbox string // prefixes of subjects

	running context.Context //nolint:containedctx // ends when Close gives up waiting
	stop    context.CancelFunc
	tasks   sync.WaitGroup

	mu       sync.Mutex
	isClosed bool
	lanes    map[string]*lane // by queue; each has a goroutine
	bytes    int              // of all lanes
	rounds   map[string]*round
	broken   recent // the values of [share.HeaderRound] of refused triggers
	lost     recent // the functions whose loss is recorded
}

// WithEntrance returns the subjects that a user of the door's account must be permitted in order to
// publish to the given ones. NATS checks permissions after it has mapped a subject.
func WithEntrance(subjects []string) []string {
	if !slices.Contains(subjects, wire.AllTriggers()) {
		return subjects
	}
	return append(subjects, entrancePrefix+"*."+wire.AllTriggers())
}

// Open installs a door in the account that has the triggers stream. It takes over nc, whose user must be
// unrestricted in that account.
//
// Call Open before adding any mapping that may be removed. The first matching mapping applies, and a
// removal reorders the later ones.
func Open(account *server.Account, nc *nats.Conn, log *slog.Logger) (*Door, error) {
	d := &Door{
		account: account, nc: nc, log: log, meter: share.NewMeter(nc, custom.IsQueue),
		entrance: entrancePrefix + nuid.Next() + ".", inbox: nc.NewInbox() + ".",
		lanes: map[string]*lane{}, rounds: map[string]*round{},
	}
	d.running, d.stop = context.WithCancel(context.Background())
	if err := d.install(); err != nil {
		d.Close()
		return nil, fmt.Errorf("limit the triggers of functions: %w", err)
	}
	return d, nil
}

func (d *Door) install() error {
	all := wire.AllTriggers()
	if _, err := d.nc.Subscribe(d.entrance+all, d.receive); err != nil {
		return err
	}
	if _, err := d.nc.Subscribe(d.inbox+">", d.acknowledge); err != nil {
		return err
	}
	if err := d.nc.Flush(); err != nil {
		return err
	}

	err := d.account.AddMapping(exitPrefix+all, all)
	for _, function := range wire.Triggerable() {
		err = errors.Join(err, d.account.AddMapping(wire.TriggersOf(function), wire.TriggersOf(function)))
	}
	if err != nil {
		return err
	}
	return d.account.AddMapping(all, d.entrance+all)
}

// Close lets further triggers go straight to the stream, and gives the waiting ones a moment to pass.
func (d *Door) Close() {
	defer d.nc.Close()
	defer d.stop()
	defer time.AfterFunc(closeTimeout, d.stop).Stop()

	d.account.RemoveMapping(wire.AllTriggers())
	received := make(chan struct{})
	if d.nc.FlushTimeout(closeTimeout) == nil && d.nc.Barrier(func() { close(received) }) == nil {
		select {
		case <-received:
		case <-d.running.Done():
		}
	}

	d.mu.Lock()
	d.isClosed = true
	d.mu.Unlock()
	d.tasks.Wait()
}

// receive adds a trigger to the lane of its queue. It does not block.
func (d *Door) receive(msg *nats.Msg) {
	t := trigger{
		msg:   &nats.Msg{Subject: strings.TrimPrefix(msg.Subject, d.entrance), Header: msg.Header, Data: msg.Data},
		reply: msg.Reply, round: msg.Header.Get(share.HeaderRound), bytes: msg.Size() + waitingOverhead, arrived: time.Now(),
	}
	t.round = strings.Clone(t.round[:min(len(t.round), 64)])
	msg.Header.Del(share.HeaderRound)
	msg.Header.Del(wire.HeaderRequestInfo) // the server has added it, perhaps beyond max_payload

	queue := strings.SplitN(t.msg.Subject, ".", 4)[2]
	if !custom.IsQueue(queue) {
		queue = strays
	}
	if err := d.enqueue(queue, t); err != nil {
		d.refuse(queue, t, err)
	}
}

func (d *Door) enqueue(queue string, t trigger) *wire.Error {
	if len(t.msg.Subject)+len(t.reply) > maxSubjects {
		return wire.Invalid("subject", "the subject and the reply subject exceed %d bytes", maxSubjects)
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	if d.isClosed {
		return errStopping
	}

	l, exists := d.lanes[queue]
	if !exists {
		l = &lane{queue: queue}
	}
	if l.bytes+t.bytes > maxWaiting-d.bytes || !exists && len(d.lanes) >= maxLanes {
		return wire.Errorf(wire.Busy, "triggers arrive faster than stream %s stores them; wait for their acknowledgements", wire.StreamTriggers)
	}

	l.waiting = append(l.waiting, t)
	l.bytes += t.bytes
	d.bytes += t.bytes
	if !exists {
		d.lanes[queue] = l
		d.tasks.Go(func() { d.drain(l) })
	}
	return nil
}
