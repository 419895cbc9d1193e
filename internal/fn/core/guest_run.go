package core

import (
	"bytes"
	"cmp"
	"errors"
	"strings"

	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/custom"
	"muster/internal/fn/protocol"
	"muster/runtime/payload"
	"muster/wire"
)

// This file runs a guest's handlers. It replays their actions on a [Call], so that they pass the same
// checks as those of a Go handler.

var emptyObject = jsontext.Value("{}")

func (g *guest) runOp(c *Call, op string, stored Record, body []byte) (out Outcome, err error) {
	if body = bytes.TrimSpace(body); len(body) == 0 {
		body = emptyObject
	}
	reply, err := g.run(c, protocol.Request{Type: protocol.TypeOp, Op: op, Record: stored.Value, Body: body})
	if err != nil {
		return out, err
	}
	if reply.Reply == nil || reply.Reply.Kind() == 'n' {
		reply.Reply = emptyObject
	}
	if out.Reply, err = normalize("the reply of "+op, reply.Reply); err != nil || c.isReadOnly {
		return out, err
	}
	out.Actions, out.Record = c.actions, stored
	if out.Deleted {
		out.Record = Record{}
	} else if reply.Record != nil && reply.Record.Kind() != 'n' {
		next, err := normalize("the record of "+c.Key, reply.Record)
		if err != nil {
			return out, err
		} else if hasVersion(next) {
			return out, errVersionField()
		} else if c.Exists || !bytes.Equal(next, emptyObject) { // a missing record stays missing
			out.Record = Record{Value: next, known: next}
		}
	}
	out.Changed = len(out.Messages)+len(out.Timers) > 0 || !bytes.Equal(out.Record.Value, stored.Value)
	return out, nil
}

// normalize returns an object of a guest as Muster would encode it, if it is within the limits.
func normalize(what string, value jsontext.Value) ([]byte, error) {
	if value.Kind() != '{' {
		e := wire.Errorf(wire.Internal, "%s must be an object, such as {\"value\": 1}; nothing was stored", what)
		return nil, e.Because(errors.New(e.Message))
	}
	return encodeValue(what, &value)
}

func (g *guest) react(c *Call, kind string, t custom.Transition) error {
	request := protocol.Request{Type: protocol.TypeEvent, Kind: kind}
	var errBefore, errAfter error
	request.Before, errBefore = c.function.eventValue(kind, t.Before)
	request.After, errAfter = c.function.eventValue(kind, t.After)
	if err := cmp.Or(errBefore, errAfter); err != nil {
		return undecodableEvent(kind, c.Key, "this build's record", err)
	}
	_, err := g.run(c, request)
	return err
}

// run sends the request for c, and replays the actions in the reply.
func (g *guest) run(c *Call, request protocol.Request) (protocol.Reply, error) {
	request.Key, request.ID, request.Time, request.Caller = c.Key, c.ID, c.Time, c.Caller
	reply, err := g.ask(request)
	if err != nil {
		return reply, err
	} else if reply.Error != nil {
		return reply, g.errorOf(request, *reply.Error)
	}
	for _, a := range reply.Actions {
		c.at = a.At
		if c.replay(a); c.err != nil {
			break
		}
	}
	return reply, c.err
}

func (c *Call) replay(a protocol.Action) {
	var replyTo *ReplyTo
	if a.Result+a.Failure != "" {
		replyTo = &ReplyTo{a.Result, a.Failure}
	}
	if a.Body == nil || a.Body.Kind() == 'n' {
		a.Body = emptyObject
	} else if a.Body.Kind() != '{' {
		c.mistake("the body of a %.20s must be an object", a.Do)
	}
	switch a.Do {
	case protocol.DoSend, protocol.DoSendOrdered:
		c.Send(a.Op, a.Body, a.Keys, replyTo, a.Do == protocol.DoSendOrdered)
	case protocol.DoTimer:
		c.SetTimer(a.Name, fromMillis(a.DelayMS), a.Op, a.Body)
	case protocol.DoCancel:
		c.CancelTimer(a.Name)
	case protocol.DoFetch:
		c.Fetch(a.Body, replyTo)
	case protocol.DoDelete:
		c.Delete()
	default:
		c.mistake("there is no action %.40q", a.Do)
	}
}

// errorOf converts the error in a reply. Only a declared or built-in code reaches the caller.
func (g *guest) errorOf(request protocol.Request, e protocol.Error) *wire.Error {
	status, isDeclared := g.description.Errors[e.Code]
	switch _, isBuiltIn := wire.Codes()[e.Code]; {
	case e.Code == wire.InvalidRequest:
		return wire.Invalid(payload.Printable(e.Field), "%s", e.Message)
	case isDeclared:
		return wire.Errorf(e.Code, "%s", e.Message).WithStatus(status)
	case isBuiltIn && e.Code != wire.Internal:
		return wire.Errorf(e.Code, "%s", e.Message)
	case !isBuiltIn && e.Code != "":
		e.Message = "the error code " + payload.Printable(string(e.Code)) + " is not among the function's errors"
	}
	failure := wire.Errorf(wire.Internal, "%s failed, and nothing was stored: %s", request.Subject(), describeFailure(e))
	return failure.Because(errors.New(failure.Message))
}

func describeFailure(e protocol.Error) string { return e.Message + located(e.At) }

// located returns the end of a sentence that names a place in the function's code, if at is not "".
func located(at string) string {
	if at == "" {
		return ""
	}
	return ", at " + strings.ToValidUTF8(wire.OneLine(at[:min(len(at), 200)]), "")
}
