package spec

import (
	"fmt"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/custom"
	"muster/wire"
)

// This file generates the AsyncAPI document that `muster asyncapi` prints.

// schemaFormat identifies the JSON Schema dialect of the request and reply schemas.
const schemaFormat = "application/schema+json;version=draft-2020-12"

// object is a JSON object in the document.
type object map[string]any

// ref returns a JSON reference to the given path within the document.
func ref(path ...string) object { return object{"$ref": "#/" + strings.Join(path, "/")} }

// AsyncAPI returns the AsyncAPI 3 document for fns, as JSON. It describes every op as a request,
// the triggers and dead letters of the ops that change state, and the events of the functions' KV
// buckets.
//
// A function that runs once per machine has no triggers. Its subjects contain tokens that identify
// the machine ([Function.Instance]). The caller must set those tokens to placeholders, such as
// "{part}" and "{serial}".
func AsyncAPI(fns []Function, version string) ([]byte, error) {
	d := &asyncDocument{channels: object{}, operations: object{}, messages: object{}, schemas: object{}}
	for i := range fns {
		d.addFunction(&fns[i])
	}
	d.messages["error"] = object{
		"name": "error", "title": "The reply to a failed request", "contentType": wire.ContentTypeJSON, "payload": ref("components", "schemas", "error"),
		"headers": object{"type": "object", "properties": object{
			wire.HeaderError:     object{"type": "string", "description": "the error message"},
			wire.HeaderErrorCode: object{"type": "string", "description": "the HTTP-like status code"},
		}},
	}
	d.schemas["error"] = object{
		"type":     "object",
		"required": []string{"error_code", "message", "request_id", "status", "retryable", "details"},
		"properties": object{
			"error_code": object{"type": "string"}, "message": object{"type": "string", "maxLength": 512}, "request_id": object{"type": "string"},
			"status": object{"type": "integer"}, "retryable": object{"type": "boolean"}, "details": object{"type": "object"},
		},
	}
	return json.Marshal(object{
		"asyncapi": "3.0.0",
		"info": object{
			"title": "Muster", "version": version,
			"description": "A fleet control plane on NATS. Channel addresses are NATS subjects. Each parameter in braces is one subject token, which must match " + wire.NamePattern + " unless it is an escaped key.",
		},
		"defaultContentType": wire.ContentTypeJSON,
		"channels":           d.channels,
		"operations":         d.operations,
		"components":         object{"messages": d.messages, "schemas": d.schemas},
	}, json.Deterministic(true), jsontext.WithIndent("  "))
}

// asyncDocument accumulates the sections of the document. Each section maps an entry's name to its
// definition.
type asyncDocument struct{ channels, operations, messages, schemas object }

// addFunction adds the requests, triggers and events of fn.
func (d *asyncDocument) addFunction(fn *Function) {
	withSchemaOp := WithSchema(*fn) // adds the built-in op "schema"
	schemas := SchemasOf(withSchemaOp).Ops
	for i := range withSchemaOp.Ops {
		op := &withSchemaOp.Ops[i]
		d.addRequest(fn, op, schemas[op.Name])
		if op.Triggerable() && len(fn.Instance) == 0 {
			d.addTrigger(fn, op)
		}
		name := fn.Name + "." + op.Name
		d.describeKey(op, name, "trigger."+name, "dead."+name)
	}
	for _, use := range fn.Buckets {
		if use.Eventful() {
			d.addEvent(use.Bucket)
			hasTextKeys := slices.ContainsFunc(fn.Ops, func(op Op) bool { return op.TextKey })
			d.describeKey(&Op{TextKey: hasTextKeys, IDs: []string{"key"}}, "event."+fn.Name)
		}
	}
}

// addChannel adds a channel. address is its subject, or nil if the subject is chosen at run time.
// params are the placeholders in the address, and messages are names in d.messages.
func (d *asyncDocument) addChannel(name string, address any, params []string, title string, messages ...string) {
	parameters, messageRefs := object{}, object{}
	for _, id := range params {
		parameters[id] = object{"description": "name of the " + id}
	}
	for _, m := range messages {
		messageRefs[m] = ref("components", "messages", m)
	}
	d.channels[name] = object{"address": address, "title": title, "parameters": parameters, "messages": messageRefs}
}

// escapedKey describes a parameter that is the result of [wire.EscapeKey].
var escapedKey = object{
	"description": fmt.Sprintf("a key of up to %d bytes. Each byte other than an ASCII letter, a digit, or a - or _ after the start, is written as = and two upper-case hexadecimal digits", wire.KeyMax),
	"examples":    []string{wire.EscapeKey("10.0.0.7")},
}

// describeKey marks the last parameter of op's channels as an escaped key, if it is one.
func (d *asyncDocument) describeKey(op *Op, channels ...string) {
	for _, name := range channels {
		channel, _ := d.channels[name].(object)
		if parameters, exists := channel["parameters"].(object); exists && op.TextKey {
			parameters[op.IDs[len(op.IDs)-1]] = escapedKey
		}
	}
}

// addOperation adds an operation that sends or receives messages on a channel. It returns the
// operation so that the caller can add fields.
func (d *asyncDocument) addOperation(name, action, channel, summary string, messages ...string) object {
	op := object{"action": action, "channel": ref("channels", channel), "summary": summary, "messages": channelMessageRefs(channel, messages)}
	d.operations[name] = op
	return op
}

// channelMessageRefs returns references to the given messages of a channel.
func channelMessageRefs(channel string, messages []string) []object {
	var refs []object
	for _, m := range messages {
		refs = append(refs, ref("channels", channel, "messages", m))
	}
	return refs
}

// addRequest adds the request and reply of op. op.IDs names the parameters at the end of its
// subject.
func (d *asyncDocument) addRequest(fn *Function, op *Op, s OpSchemas) {
	name := fn.Name + "." + op.Name
	request, reply, replies := name+".request", name+".reply", name+".replies"
	d.schemas[request] = object{"schemaFormat": schemaFormat, "schema": s.Request}
	d.schemas[reply] = object{"schemaFormat": schemaFormat, "schema": s.Reply}
	d.messages[request] = object{
		"name": request, "title": op.Description, "payload": ref("components", "schemas", request),
		"headers": object{"type": "object", "properties": object{
			wire.HeaderRequestID:   object{"type": "string", "description": "idempotency key: for 10 minutes, a repeat of a successful request is not applied again"},
			wire.HeaderTimeout:     object{"type": "string", "description": "a Go duration, 4s by default, 60s at most"},
			wire.HeaderAPIVersion:  object{"type": "string", "enum": []string{"1", "2"}},
			wire.HeaderTraceparent: object{"type": "string"},
		}},
	}
	d.messages[reply] = object{"name": reply, "title": "The reply to " + name, "payload": ref("components", "schemas", reply)}
	var ids []string
	for _, id := range fn.Instance {
		ids = append(ids, strings.Trim(id, "{}"))
	}
	subject := wire.Subject(fn.Path(), op.Name, braced(op.IDs)...)
	if op.ReadOnly {
		subject = custom.ReadSubject(fn.Name, op.Name, braced(op.IDs)[0])
	}
	d.addChannel(name, subject, append(ids, op.IDs...), op.Description, request)
	d.addChannel(replies, nil, nil, "The reply subject of the request", reply, "error")
	d.addOperation(name, "receive", name, op.Description, request)["reply"] = object{
		"channel": ref("channels", replies), "messages": channelMessageRefs(replies, []string{reply, "error"}),
	}
}

// addTrigger adds the trigger and the dead letter of op.
func (d *asyncDocument) addTrigger(fn *Function, op *Op) {
	name := fn.Name + "." + op.Name
	trigger, dead := "trigger."+name, "dead."+name
	subject := wire.TriggerSubject(fn.Name, op.Name, braced(op.IDs)...)
	required := []string{wire.HeaderCEID, wire.HeaderCESource, wire.HeaderCESpecVersion, wire.HeaderCEType}
	attributes := object{}
	for _, h := range required {
		attributes[h] = object{"type": "string"}
	}
	d.messages[trigger] = object{
		"name": trigger, "title": "A CloudEvent whose data is the request " + name, "payload": ref("components", "schemas", name+".request"),
		"headers": object{"type": "object", "required": required, "properties": attributes},
	}
	d.messages[dead] = object{
		"name": dead, "title": "The original message of a " + name + " trigger that failed permanently", "payload": object{"type": "object"},
		"headers": object{"type": "object", "required": []string{wire.HeaderDeadCode, wire.HeaderDeadError, wire.HeaderDeliveries, wire.HeaderStreamSequence}},
	}
	d.addChannel(trigger, subject, op.IDs, "Stream "+wire.StreamTriggers, trigger)
	d.addChannel(dead, wire.DeadSubject(subject), op.IDs, "Stream "+wire.StreamDead, dead)
	d.addOperation(trigger, "receive", trigger, "an asynchronous "+name+" request, which gets no reply", trigger)
	d.addOperation(dead, "send", dead, "a trigger that failed permanently", dead)
}

// addEvent adds the event that each write to the bucket b produces.
func (d *asyncDocument) addEvent(b BucketSpec) {
	kind := wire.EventKind(b.EventType) // what a key of the bucket names, such as "hive"
	name, key := "event."+kind, kind
	attributes := object{}
	required := []string{
		wire.HeaderCEID, wire.HeaderCESource, wire.HeaderCESpecVersion, wire.HeaderCEType, wire.HeaderCESubject, wire.HeaderCETime, wire.HeaderCEPrevious,
	}
	for _, h := range append(required, wire.HeaderCEChanges, wire.HeaderCERequestID, wire.HeaderCECausationID, wire.HeaderCEHops, wire.HeaderCETraceparent) {
		attributes[h] = object{"type": "string"}
	}
	attributes[wire.HeaderCEType] = object{"const": b.EventType}
	attributes[wire.HeaderCESource] = object{"const": wire.EventSource(b.Name)}
	d.messages[name] = object{
		"name": name, "title": "A CloudEvent whose data is the new value of a bucket key", "payload": object{"type": "object", "description": b.Description},
		"headers": object{"type": "object", "required": required, "properties": attributes},
	}
	if b.Function != "" { // a custom function's kind is its name
		key = "key"
	}
	d.addChannel(name, wire.EventSubject(kind, "{"+key+"}"), []string{key}, "Stream "+b.EventStream().Name, name)
	d.addOperation(name, "send", name, fmt.Sprintf("one event for each write to the bucket %s, in order for each %s", b.Name, key), name)
}

// braced formats parameter names as AsyncAPI placeholders, such as "{service}".
func braced(names []string) []string {
	out := make([]string, len(names))
	for i, n := range names {
		out[i] = "{" + n + "}"
	}
	return out
}
