package core

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/custom"
	"muster/runtime/store"
	"muster/wire"
)

// MaxActions limits the sends, effects and timer changes of one run of a handler.
const MaxActions = 200

// Input is what a run of a handler depends on, besides its record and request body.
type Input struct {
	Key  string
	ID   string    // unique; the ids of the run's messages and timers are derived from it
	Time time.Time // when the request arrived
	Hops int       // sends that led to the request
}

// Message is a send or an effect that waits in the outbox, to be published as a trigger.
type Message struct {
	ID      string         `json:"id"`
	Queue   string         `json:"queue"` // the target function, or the jobs of this one
	Op      string         `json:"op"`
	Keys    []string       `json:"keys"`
	Body    jsontext.Value `json:"body"`
	Hops    int            `json:"hops,omitzero"`
	Created time.Time      `json:"created"`
	Trace   string         `json:"trace,omitzero"` // W3C traceparent
	Failure *Failure       `json:"failure,omitempty"`
}

// Failure is the reason why a message is published as a dead letter instead.
type Failure struct {
	Code    wire.Code `json:"code"`
	Message string    `json:"message"`
}

// Timer is a request that waits for its time.
type Timer struct {
	ID   string         `json:"id"`
	Due  time.Time      `json:"due"`
	Op   string         `json:"op"`
	Body jsontext.Value `json:"body"`
	Hops int            `json:"hops,omitzero"`
}

// Actions is what a handler has asked for through its Call.
type Actions struct {
	Messages []Message
	Timers   map[string]*Timer // by name; nil cancels the timer
	Deleted  bool
}

// Call collects the actions of one run of a handler. It retains the first mistake, which fails the run.
type Call struct {
	Input
	Exists bool

	function   *Function
	isReaction bool
	actions    Actions
	count      int // of actions
	bytes      int // in their bodies
	err        error
}

// Send adds a message for op, which has the form FUNCTION.OP.
func (c *Call) Send(op string, body any, keys []string) {
	function, name, _ := strings.Cut(op, ".")
	var check func([]byte) error
	switch own := c.function.Ops[name]; {
	case function != c.function.Name && !slices.Contains(c.function.sends, op):
		c.mistake("cannot send to %.80q: write FUNCTION.OP, and declare another function's op with Sends", op)
	case function == c.function.Name && own == nil:
		c.mistake("cannot send to %.80q: the function has no such op", op)
	case len(keys) == 0, len(keys) > 1 && !slices.Contains(wire.Triggerable(), function), len(keys) > 2:
		c.mistake("cannot send to %s with %d keys", op, len(keys))
	case function == c.function.Name:
		check = own.Check
	}
	for _, key := range keys {
		c.checkName("the key of a send to "+op, key)
	}
	c.addMessage(Message{Queue: function, Op: name, Keys: slices.Clone(keys), Body: c.encode("send to "+op, body, check)})
}

// Effect adds a message for an effect.
func (c *Call) Effect(name string, body any) {
	effect := c.function.Effects[name]
	if effect == nil {
		c.mistake("the function has no effect %.80q", name)
		return
	}
	c.addMessage(Message{Queue: custom.Jobs(c.function.Name), Op: name, Keys: custom.JobKeys(c.Key), Body: c.encode("effect "+name, body, effect.Check)})
}

func (c *Call) addMessage(m Message) {
	m.ID, m.Hops, m.Created = c.nextID(), c.Hops+1, c.Time
	c.actions.Messages = append(c.actions.Messages, m)
}

// minRestingDelay is the shortest delay with which a timer starts a new chain of hops. Timers with
// shorter delays could otherwise loop without pause.
const minRestingDelay = 100 * time.Millisecond

// SetTimer sets a timer for one of the function's ops.
func (c *Call) SetTimer(name string, delay time.Duration, op string, body any) {
	op = strings.TrimPrefix(op, c.function.Name+".")
	target := c.function.Ops[op]
	if target == nil {
		c.mistake("cannot set a timer for %.80q: the function has no such op", op)
		return
	}
	t := &Timer{Due: c.Time.Add(delay), Op: op, Body: c.encode("timer for "+op, body, target.Check)}
	if delay < minRestingDelay {
		t.Hops = c.Hops + 1
	}
	t.ID = c.setTimer(name, t)
}

// CancelTimer cancels a timer.
func (c *Call) CancelTimer(name string) { c.setTimer(name, nil) }

func (c *Call) setTimer(name string, t *Timer) (id string) {
	c.needsRecord("set or cancel a timer")
	c.checkName("the name of a timer", name)
	if c.actions.Timers == nil {
		c.actions.Timers = map[string]*Timer{}
	}
	c.actions.Timers[name] = t
	return c.nextID()
}

// Delete deletes the record.
func (c *Call) Delete() {
	c.needsRecord("delete a record")
	c.actions.Deleted = true
}

func (c *Call) needsRecord(action string) {
	if c.isReaction {
		c.mistake("a reaction cannot %s; send to an op that does", action)
	}
}

// nextID counts an action and returns its id.
func (c *Call) nextID() string {
	if c.count++; c.count > MaxActions {
		c.fail(wire.Errorf(wire.TooLarge, "the handler took more than %d actions; spread them over several requests", MaxActions).
			With("size", c.count).With("limit", MaxActions))
	}
	return c.ID + "-" + strconv.Itoa(c.count)
}

// checkName rejects an invalid name as the caller's mistake, because names usually come from the request.
func (c *Call) checkName(what, name string) {
	if !wire.ValidName(name) {
		c.fail(wire.Invalid("", "%s is not a valid name: it must match %s", what, wire.NamePattern))
	}
}

// encode returns body as JSON. check may be nil.
func (c *Call) encode(what string, body any, check func([]byte) error) jsontext.Value {
	if body == nil {
		body = struct{}{}
	}
	data, err := json.Marshal(body, json.Deterministic(true))
	switch c.bytes += len(data); {
	case err != nil || data[0] != '{':
		c.mistake("the body of the %s has the type %T, which does not encode as a JSON object", what, body)
	case c.bytes > MaxBytes:
		c.fail(store.TooLarge("the bodies of the sends, timers and effects", c.bytes, MaxBytes))
	case check != nil:
		if err := check(data); err != nil {
			c.mistake("the body of the %s is invalid: %s", what, wire.AsError(err).Message)
		}
	}
	return data
}

// mistake records a fault in the function's code.
func (c *Call) mistake(format string, args ...any) {
	e := wire.Errorf(wire.Internal, format, args...)
	c.fail(e.Because(errors.New(e.Message)))
}

func (c *Call) fail(e *wire.Error) {
	if c.err == nil {
		c.err = e
	}
}
