package core

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/custom"
	"muster/internal/fn/protocol"
	"muster/runtime/store"
	"muster/wire"
)

// MaxActions limits the sends, effects and timer changes of one run of a handler.
const MaxActions = 200

// Input is what a run of a handler depends on, besides its record and request body.
type Input struct {
	Key    string // as typed
	ID     string // unique; the ids of the run's messages and timers are derived from it
	Time   time.Time
	Hops   int    // sends that led to the request
	Steps  int    // results that led to it
	Caller string // the verified NATS user, or ""
	Trace  string // W3C traceparent, or ""
}

// Message is a send or an effect that waits in the bucket. It is addressed like a trigger.
type Message struct {
	ID      string         `json:"id"`
	Queue   string         `json:"queue"` // the target function, or the jobs of this one
	Op      string         `json:"op"`
	Keys    []string       `json:"keys"` // as tokens
	Body    jsontext.Value `json:"body"`
	Hops    int            `json:"hops,omitzero"`
	Created time.Time      `json:"created"`
	Trace   string         `json:"trace,omitzero"` // W3C traceparent
	Failure *Failure       `json:"failure,omitempty"`

	// Only pending keys use these fields.
	From    string    `json:"from,omitzero"` // the token of the record that has made it
	Ordered bool      `json:"ordered,omitzero"`
	Steps   int       `json:"steps,omitzero"`
	Due     time.Time `json:"due,omitzero"`
}

// Input describes m as the cause of further work on the record with its last key.
func (m Message) Input() Input {
	return Input{Key: KeyOf(m.Keys[len(m.Keys)-1]), ID: m.ID, Hops: m.Hops, Steps: m.Steps, Trace: m.Trace}
}

// Failure is the reason why a message is published as a dead letter instead.
type Failure struct {
	Code    wire.Code `json:"code"`
	Message string    `json:"message"`
}

// Timer is a request that waits for its time.
type Timer struct {
	ID    string         `json:"id"`
	Due   time.Time      `json:"due"`
	Op    string         `json:"op"`
	Body  jsontext.Value `json:"body"`
	Hops  int            `json:"hops,omitzero"`
	Trace string         `json:"trace,omitzero"` // W3C traceparent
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
	isReadOnly bool
	actions    Actions
	count      int    // of actions
	bytes      int    // in their bodies
	at         string // where a guest has taken the current action
	err        error
}

// Send adds a message for op, which has the form FUNCTION.OP. replyTo may be nil.
func (c *Call) Send(op string, body any, keys []string, replyTo *ReplyTo, isOrdered bool) {
	function, name, _ := strings.Cut(op, ".")
	isOwn, isBuiltIn := function == c.function.Name, slices.Contains(wire.Triggerable(), function)
	var check func([]byte) error
	switch own := c.function.Ops[name]; {
	case !isOwn && !slices.Contains(c.function.sends, op):
		c.mistake("cannot send to %.80q: write FUNCTION.OP, and declare another function's op %s", op, cmp.Or(c.inGo("with Sends"), "in sends"))
	case isOwn && (own == nil || own.Kind == ReadOnly && replyTo == nil):
		c.mistake("cannot send to %.80q: the function has no such op that changes a record", op)
	case len(keys) == 0, len(keys) > 1 && !isBuiltIn, len(keys) > 2:
		c.mistake("cannot send to %s with %d keys", op, len(keys))
	case isOwn:
		check = own.Check
	}
	m := Message{Queue: function, Op: name}
	for _, key := range keys {
		// An invalid key is the caller's mistake, because keys usually come from the request.
		if what := "the key of a send to " + op; isBuiltIn {
			c.checkName(what, key)
		} else if err := wire.CheckKey(what, key); err != nil {
			c.fail(wire.Invalid("", "%s", wire.AsError(err).Message))
		}
		m.Keys = append(m.Keys, wire.EscapeKey(key))
	}
	m.Body = c.encode("send to "+op, body, check)
	action := protocol.Action{Do: protocol.DoSend, Op: op, Keys: keys, Body: m.Body}
	if isOrdered {
		action.Do = protocol.DoSendOrdered
	}
	c.note(action, replyTo)

	switch {
	case c.err != nil:
		return
	case replyTo != nil:
		c.await(Awaited{function, name, m.Keys, m.Body, *replyTo})
	case isOwn:
		c.addMessage(c.function.To(m, name, keys[0]))
	default:
		c.addMessage(m)
	}
	c.actions.Messages[len(c.actions.Messages)-1].Ordered = isOrdered
}

// Effect adds a message for an effect. replyTo may be nil.
func (c *Call) Effect(name string, body any, replyTo *ReplyTo) {
	effect := c.function.Effects[name]
	if effect == nil {
		c.mistake("the function has no effect %.80q", name)
	} else {
		c.queueEffect(name, c.encode("effect "+name, body, effect.Check), replyTo)
	}
}

func (c *Call) queueEffect(name string, data []byte, replyTo *ReplyTo) {
	if replyTo != nil {
		c.await(Awaited{Op: name, Body: data, ReplyTo: *replyTo})
	} else {
		c.addJob(name, data)
	}
}

// maxAwaitedBytes limits the body of an [Awaited]. Its job and its failure add keys and a message.
const maxAwaitedBytes = MaxBytes - 8<<10

func (c *Call) await(a Awaited) {
	for _, name := range []string{a.ReplyTo.Result, a.ReplyTo.Failure} {
		if op := c.function.Ops[name]; name != "" && (op == nil || op.Kind != Private) {
			c.mistake("cannot reply to %.80q: the function has no such private op%s", name, c.inGo("; add it with fn.Private"))
		}
	}
	body, err := json.Marshal(a)
	switch {
	case len(a.Body) > maxAwaitedBytes:
		c.fail(store.TooLarge("the body of "+a.Name(), len(a.Body), maxAwaitedBytes))
	case err != nil:
		c.mistake("%s cannot be encoded", a.Name())
	case custom.DeeperThan(body, custom.MaxDepth):
		c.fail(tooDeep("the body of " + a.Name()))
	}
	c.addJob(JobAwaited, body)
}

func (c *Call) addJob(name string, body []byte) {
	c.addMessage(Message{Queue: custom.Jobs(c.function.Name), Op: name, Keys: custom.JobKeys(wire.EscapeKey(c.Key)), Body: body})
}

func (c *Call) addMessage(m Message) {
	m.ID, m.Hops, m.Created, m.Trace = c.nextID(), c.Hops+1, c.Time, c.Trace
	m.From, m.Steps = wire.EscapeKey(c.Key), c.Steps
	c.actions.Messages = append(c.actions.Messages, m)
}

// minRestingDelay is the shortest delay with which a timer starts a new chain of hops. Timers with
// shorter delays could otherwise loop without pause.
const minRestingDelay = 100 * time.Millisecond

// SetTimer sets a timer for one of the function's ops.
func (c *Call) SetTimer(name string, delay time.Duration, op string, body any) {
	op = strings.TrimPrefix(op, c.function.Name+".")
	target := c.function.Ops[op]
	if target == nil || target.Kind == ReadOnly {
		c.mistake("cannot set a timer for %.80q: the function has no such op that changes a record", op)
		return
	}
	t := &Timer{Due: c.Time.Add(delay), Op: op, Body: c.encode("timer for "+op, body, target.Check), Trace: c.Trace}
	if delay < minRestingDelay {
		t.Hops = c.Hops + 1
	}
	t.ID = c.setTimer(name, t)
	c.note(protocol.Action{Do: protocol.DoTimer, Name: name, Op: op, DelayMS: toMillis(delay), Body: t.Body}, nil)
}

// CancelTimer cancels a timer.
func (c *Call) CancelTimer(name string) {
	c.setTimer(name, nil)
	c.note(protocol.Action{Do: protocol.DoCancel, Name: name}, nil)
}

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
	c.needsChange()
	c.actions.Deleted = true
	c.note(protocol.Action{Do: protocol.DoDelete}, nil)
}

func (c *Call) needsRecord(action string) {
	if c.isReaction {
		c.mistake("a reaction cannot %s; send to an op that does", action)
	}
}

func (c *Call) needsChange() {
	if c.isReadOnly {
		c.mistake("a read-only op cannot take an action%s", c.inGo("; add it with fn.Change"))
	}
}

// nextID counts an action and returns its id.
func (c *Call) nextID() string {
	c.needsChange()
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
	case custom.DeeperThan(data, custom.MaxDepth):
		c.fail(tooDeep("the body of the " + what))
	case check != nil:
		if err := check(data); isPostponed(err) {
			c.fail(wire.AsError(err))
		} else if err != nil {
			c.mistake("the body of the %s is invalid: %s", what, wire.AsError(err).Message)
		}
	}
	return data
}

// inGo returns advice that names the Go API, or "" for a guest.
func (c *Call) inGo(advice string) string {
	if c.function.guest != nil {
		return ""
	}
	return advice
}

// mistake records a fault in the function's code.
func (c *Call) mistake(format string, args ...any) {
	e := wire.Errorf(wire.Internal, "%s%s", fmt.Sprintf(format, args...), located(c.at))
	c.fail(e.Because(errors.New(e.Message)))
}

func (c *Call) fail(e *wire.Error) {
	if c.err == nil {
		c.err = e
	}
}
