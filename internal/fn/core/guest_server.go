package core

import (
	"bufio"
	"cmp"
	stdjson "encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/go-json-experiment/json"

	"muster/internal/custom"
	"muster/internal/fn/protocol"
	"muster/internal/schema"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file is the guest's side of the protocol, for a Go function that is compiled to WASI.

// ServeAsGuest answers the requests in in until it ends. It writes the causes of internal errors to log.
func (f *Function) ServeAsGuest(in io.Reader, out, log io.Writer) error {
	f.isServedAsGuest = true
	lines := bufio.NewScanner(in)
	for lines.Buffer(nil, protocol.MaxLine); lines.Scan(); {
		var request protocol.Request
		if err := json.Unmarshal(lines.Bytes(), &request); err != nil {
			return fmt.Errorf("decode a request: %w", err)
		}
		reply, err := f.answer(request)
		if err != nil {
			reply = protocol.Reply{Error: guestError(err, log)}
		}
		reply.Seq = request.Seq
		line, err := json.Marshal(&reply)
		if err == nil {
			_, err = out.Write(append(line, '\n'))
		}
		if err != nil {
			return fmt.Errorf("write a reply: %w", err)
		}
	}
	return lines.Err()
}

func (f *Function) answer(r protocol.Request) (reply protocol.Reply, err error) {
	in := Input{Key: r.Key, ID: r.ID, Time: r.Time, Caller: r.Caller}
	var stored Record
	if r.Record != nil {
		err := store.CatchPanic(func() (err error) {
			stored, err = f.Decode(WithVersion(r.Record, cmp.Or(r.Version, f.Version())))
			return err
		})
		if problem, ok := errors.AsType[*DecodeError](err); ok {
			return reply, wire.Errorf(wire.CorruptRecord, "the record %v", problem)
		} else if err != nil {
			return reply, err
		}
	}
	f.requested = nil
	switch op, reaction := f.Ops[r.Op], f.Reactions[r.Kind]; {
	case r.Type == protocol.TypeDescribe:
		if reply.Function, err = f.describe(); err != nil {
			err = wire.Errorf(wire.InvalidRequest, "%v", err)
		}
	case r.Type == protocol.TypeUpgrade:
		reply.Record = stored.Value
	case r.Type == protocol.TypeEvent && reaction != nil:
		if r.Kind == f.Name { // the replica has upgraded them
			r.Before, r.After = WithVersion(r.Before, f.Version()), WithVersion(r.After, f.Version())
		}
		_, err = reaction.Run(f, in, custom.Transition{Before: []byte(r.Before), After: []byte(r.After)})
	case r.Type == protocol.TypeOp && op != nil:
		var out Outcome
		if err = op.checkAsGuest(r.Body); err == nil {
			out, err = op.Run(f, in, stored, r.Body)
		}
		reply.Record, reply.Reply = out.Record.Value, out.Reply
	default:
		err = errors.New("the request is unknown")
	}
	reply.Actions = f.requested
	return reply, err
}

// checkAsGuest allows unknown fields for a private op, because its request may be a result. The replica
// has rejected those of other requests.
func (o *Op) checkAsGuest(body []byte) error {
	if o.Kind == Private {
		return o.CheckResult(body)
	}
	return o.Check(body)
}

// note records an action for the reply of a guest, which runs one handler at a time.
func (c *Call) note(a protocol.Action, replyTo *ReplyTo) {
	if c.function.isServedAsGuest {
		if replyTo != nil {
			a.Result, a.Failure = replyTo.Result, replyTo.Failure
		}
		c.function.requested = append(c.function.requested, a)
	}
}

func toMillis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// userFrame matches the place of a call in a stack trace.
var userFrame = regexp.MustCompile(`\n\t(\S+\.go:\d+)`)

func guestError(err error, log io.Writer) *protocol.Error {
	e := wire.AsError(err)
	field, _ := e.Details["field"].(string)
	result := &protocol.Error{Code: e.Code, Message: e.Message, Field: field}
	if p, isPanic := errors.AsType[*store.Panic](err); isPanic {
		fmt.Fprintln(log, p)
		_, callers, _ := strings.Cut(p.Error(), "\npanic(")
		frames := userFrame.FindAllStringSubmatch(callers, -1)
		if i := slices.IndexFunc(frames, func(frame []string) bool { return !strings.Contains(frame[1], "runtime/") }); i >= 0 {
			result.Message, result.At = "it panicked", frames[i][1]
		}
	} else if e.Code == wire.Internal {
		fmt.Fprintln(log, e)
	}
	return result
}

// describe returns the function's [protocol.Description].
func (f *Function) describe() ([]byte, error) {
	effects := slices.DeleteFunc(slices.Sorted(maps.Keys(f.Effects)), func(name string) bool { return name == EffectFetch })
	if len(effects) > 0 {
		return nil, fmt.Errorf("its effects (%s) are Go code that does I/O, which a hosted function cannot; replace them with Call.Fetch, "+
			"or run the function as an app (docs/apps.md)", strings.Join(effects, ", "))
	}
	errs := []error{f.Err()}
	encode := func(s stdjson.Marshaler) []byte {
		text, err := s.MarshalJSON()
		errs = append(errs, err)
		return text
	}
	if errs[0] != nil {
		return nil, errs[0]
	}
	d := protocol.Description{
		Name: f.Name, Key: f.Key, Record: encode(schema.Of(f.Record, true)), Version: f.Version(), Errors: definedStatuses(),
		Ops: map[string]protocol.Op{}, Subjects: map[string]string{}, Webhooks: map[string]string{}, EnforcesSchemas: true,
		On: f.Kinds(), ExpireMS: toMillis(f.Expiry), Sends: f.sends, Origins: f.origins, Secrets: f.secrets,
	}
	for name, op := range f.Ops {
		s := spec.SchemasOf(spec.Function{Name: f.Name, Custom: true, Ops: []spec.Op{op.spec}}).Ops[name]
		kind := map[Kind]string{ReadOnly: protocol.KindRead, Private: protocol.KindPrivate}[op.Kind]
		if d.Ops[name] = (protocol.Op{Kind: kind, Help: s.Description, Request: encode(s.Request), Reply: encode(s.Reply)}); s.WebhookSecret != "" {
			d.Webhooks[name] = s.WebhookSecret
		}
	}
	for _, s := range f.Schedules {
		d.Schedules = append(d.Schedules, protocol.Schedule{When: s.When, Op: s.Op, Key: s.Key})
	}
	for _, s := range f.Subscriptions {
		d.Subjects[s.Subject] = s.Op
	}
	text, err := json.Marshal(&d, deterministic)
	return text, errors.Join(append(errs, err)...)
}
