package spec

import (
	"context"
	"encoding"
	"reflect"
	"sync"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	"github.com/invopop/jsonschema"

	"muster/internal/schema"
	"muster/runtime/payload"
	"muster/wire"
)

// Schemas holds the JSON Schemas of all ops of a function. It is the reply to muster.<function>.schema.
type Schemas struct {
	Function string               `json:"function"`
	Version  string               `json:"version"`
	Ops      map[string]OpSchemas `json:"ops"`

	Description string `json:"description,omitzero"` // set only for a custom function
}

// OpSchemas describes one op.
type OpSchemas struct {
	Subject     string             `json:"subject"` // with placeholders such as <service>
	Description string             `json:"description"`
	Triggerable bool               `json:"triggerable"` // a trigger can request it
	Errors      []wire.Code        `json:"errors"`
	Request     *jsonschema.Schema `json:"request"`
	Reply       *jsonschema.Schema `json:"reply"`

	// These fields are set only for custom functions; see [Op].
	TextKey       bool   `json:"text_key,omitzero"`
	ReadOnly      bool   `json:"read_only,omitzero"`
	WebhookSecret string `json:"webhook_secret,omitzero"`
}

// SchemasOf generates the schemas of fn's ops from their Go types.
func SchemasOf(fn Function) *Schemas {
	if fn.Schemas != nil {
		return fn.Schemas
	}
	s := &Schemas{Function: fn.Name, Version: fn.Version, Ops: map[string]OpSchemas{}}
	schemaOf := schemaOf
	if fn.Custom {
		s.Description, schemaOf = fn.Description, customSchemaOf
	}
	givenOr := func(given *jsonschema.Schema, t reflect.Type, id string, isLenient bool) *jsonschema.Schema {
		if given == nil {
			return schemaOf(t, id, isLenient)
		}
		named := *given
		named.Version, named.ID = jsonschema.Version, jsonschema.ID(id)
		return &named
	}
	for _, op := range fn.Ops {
		s.Ops[op.Name] = OpSchemas{
			Subject:     wire.Subject(fn.Path(), op.Name, angleBracketed(op.IDs)...),
			Description: op.Description,
			Triggerable: op.Triggerable(),
			Errors:      op.AllCodes(),
			Request:     givenOr(op.RequestSchema, op.request, wire.SchemaID(fn.Name, op.Name, "request"), op.Lenient),
			Reply:       givenOr(op.ReplySchema, op.reply, wire.SchemaID(fn.Name, op.Name, "reply"), true),

			TextKey: op.TextKey, ReadOnly: op.ReadOnly, WebhookSecret: op.WebhookSecret,
		}
	}
	return s
}

// schemaOf generates the schema of t, the type of a request or a reply. Most requests are decoded
// strictly, so their schemas forbid unknown fields and most empty strings. The schema of a reply is
// lenient, because later releases may add fields.
func schemaOf(t reflect.Type, id string, isLenient bool) *jsonschema.Schema {
	if t == reflect.TypeFor[wire.Raw]() {
		return &jsonschema.Schema{ID: jsonschema.ID(id), Version: jsonschema.Version, Type: "string", ContentMediaType: "application/octet-stream"}
	}
	expanded := map[reflect.Type]bool{}
	mapper := func(t reflect.Type) *jsonschema.Schema {
		if expanded[t] && schema.IsRecursive(t) { // expand a recursive type only once
			return &jsonschema.Schema{}
		}
		expanded[t] = true
		return customMarshalerSchema(t)
	}
	r := &jsonschema.Reflector{Anonymous: true, DoNotReference: true, AllowAdditionalProperties: isLenient, Mapper: mapper}
	s := r.ReflectFromType(t)
	s.ID = jsonschema.ID(id)
	if !isLenient {
		payload.AdjustSchema(s, t) // forbids empty optional strings
	}
	return s
}

// customSchemaOf is like schemaOf for a custom function, which enforces its schemas.
func customSchemaOf(t reflect.Type, id string, isLenient bool) *jsonschema.Schema {
	s := schema.Of(t, isLenient)
	s.ID = jsonschema.ID(id)
	if !isLenient {
		payload.AdjustSchema(s, t)
	}
	return s
}

// customMarshalerSchema returns the schema of a type that has its own marshal method, whose Go
// fields therefore do not describe its JSON form. A text marshaler is a string. A JSON marshaler is
// an array or an object if its zero value encodes as one, and otherwise may be any JSON value. The
// result is nil, which selects the default schema, for time.Time and all other types.
func customMarshalerSchema(t reflect.Type) *jsonschema.Schema {
	switch v := reflect.Zero(t).Interface().(type) {
	case time.Time: // The default schema, a date-time string, is correct.
	case encoding.TextMarshaler:
		return &jsonschema.Schema{Type: "string"}
	case json.MarshalerTo, json.Marshaler:
		b, err := json.Marshal(v)
		switch kind := jsontext.Value(b).Kind(); {
		case err == nil && kind == '[':
			return &jsonschema.Schema{Type: "array"}
		case err == nil && kind == '{':
			return &jsonschema.Schema{Type: "object"}
		}
		return &jsonschema.Schema{}
	}
	return nil
}

// WithSchema returns a copy of fn with the built-in op "schema" added. That op replies with the
// [Schemas] of all ops, including itself.
func WithSchema(fn Function) Function {
	var schemas func() *Schemas
	op := NewOp[struct{}, any](Op{Name: "schema", Description: "the JSON Schemas of all ops"},
		func(context.Context, *Request[struct{}]) (any, error) { return schemas(), nil })
	fn.Ops = append(fn.Ops[:len(fn.Ops):len(fn.Ops)], op)
	schemas = sync.OnceValue(func() *Schemas { return SchemasOf(fn) })
	return fn
}
