package ingress

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	"github.com/invopop/jsonschema"

	"muster/internal/custom"
	"muster/internal/parallel"
	"muster/runtime/server"
	"muster/runtime/spec"
	"muster/wire"
)

// This file describes functions in OpenAPI 3.1.

// openAPI returns the document for the function of a request or its token, or else for all functions.
func (g *Ingress) openAPI(x *exchange) ([]byte, error) {
	ctx, cancel := context.WithTimeout(x.Context(), replyTimeout)
	defer cancel()
	names, err := []string{cmp.Or(x.function, x.session.function)}, error(nil)
	isAll := names[0] == ""
	if isAll {
		if names, err = g.bus.Bucket(spec.Functions).Keys(ctx); err != nil {
			return nil, server.AsUnavailable("bucket "+wire.BucketFunctions, err)
		}
	}
	all, err := parallel.Map(ctx, names, func(ctx context.Context, name string) (*spec.Schemas, error) {
		d, err := g.definitionOf(ctx, x.session, name)
		if err == nil {
			return d.Schemas, nil
		} else if isAll && !wire.AsError(err).Retryable() { // one function must not hide the others
			return &spec.Schemas{}, nil
		}
		return nil, err
	})
	if err != nil {
		return nil, err
	}
	return json.Marshal(describe(all, g.sessions != nil), json.Deterministic(true), jsontext.WithIndent("  "))
}

type (
	document struct {
		OpenAPI    string                          `json:"openapi"`
		Info       map[string]string               `json:"info"`
		Paths      map[string]map[string]operation `json:"paths"` // by path and method
		Components jsontext.Value                  `json:"components"`
	}
	operation struct {
		ID          string                `json:"operationId"`
		Tags        []string              `json:"tags"`
		Summary     string                `json:"summary"`
		Description string                `json:"description,omitzero"`
		Parameters  []parameter           `json:"parameters,omitempty"`
		RequestBody *message              `json:"requestBody,omitzero"`
		Responses   map[string]message    `json:"responses"`
		Security    []map[string][]string `json:"security,omitempty"` // alternatives
	}
	parameter struct {
		Name        string             `json:"name"`
		In          string             `json:"in"`
		Description string             `json:"description,omitzero"`
		Required    bool               `json:"required,omitzero"`
		Schema      *jsonschema.Schema `json:"schema,omitzero"`
		Content     content            `json:"content,omitzero"`
	}
	message struct {
		Description string  `json:"description,omitzero"`
		Required    bool    `json:"required,omitzero"`
		Content     content `json:"content"`
	}
	content   map[string]mediaType
	mediaType struct {
		Schema *jsonschema.Schema `json:"schema"`
	}
)

const components = `{
	"schemas": {
		"Accepted": {"type": "object", "required": ["source", "id"], "properties": {"source": {"type": "string"}, "id": {"type": "string"}}},
		"Error": {"type": "object", "required": ["error_code", "message", "request_id", "status", "retryable", "details"], "properties": {
			"error_code": {"type": "string"}, "message": {"type": "string"}, "request_id": {"type": "string"},
			"status": {"type": "integer"}, "retryable": {"type": "boolean"}, "details": {"type": "object"}}}
	},
	"securitySchemes": {
		"token": {"type": "http", "scheme": "bearer", "description": "From muster user add caller:FUNCTION --bearer."},
		"github": {"type": "apiKey", "in": "header", "name": "X-Hub-Signature-256", "description": "A signature, with X-GitHub-Delivery."},
		"standard": {"type": "apiKey", "in": "header", "name": "webhook-signature", "description": "A signature, with webhook-id and webhook-timestamp."}
	}
}`

// describe returns the document for functions. With tokens, it omits the ops that callers may not use.
func describe(functions []*spec.Schemas, hasTokens bool) document {
	d := document{"3.1.0", map[string]string{"title": "Muster functions", "version": "1"}, map[string]map[string]operation{}, jsontext.Value(components)}
	for _, f := range functions {
		if len(functions) == 1 && f.Function != "" {
			d.Info = map[string]string{"title": f.Function, "version": f.Version, "description": f.Description}
		}
		for name, op := range f.Ops {
			if name == "schema" || hasTokens && (name == "view" || name == "list") {
				continue
			}
			path, method, o := describeOp(f.Function, name, op)
			if hasTokens {
				if o.Security = []map[string][]string{{"token": {}}}; op.WebhookSecret != "" {
					o.Security = append(o.Security, map[string][]string{"github": {}}, map[string][]string{"standard": {}})
				}
			}
			d.Paths[path] = map[string]operation{method: o}
		}
	}
	return d
}

func describeOp(function, name string, op spec.OpSchemas) (path, method string, o operation) {
	codes := fmt.Sprint(op.Errors)
	path, o = "/"+function+"/"+name, operation{ID: function + "_" + name, Tags: []string{function}, Summary: op.Description, Responses: map[string]message{
		"200":     {Description: "The op's reply.", Content: jsonOf(op.Reply)},
		"default": {Description: "An error of the ingress, or one of the op's: " + strings.Trim(codes, "[]"), Content: jsonOf(&jsonschema.Schema{Ref: "#/components/schemas/Error"})},
	}}
	text := &jsonschema.Schema{Type: "string", MinLength: new(uint64(1))}
	if name != "list" {
		_, key, _ := strings.Cut(strings.TrimSuffix(op.Subject, ">"), "<")
		if custom.CheckWord(key) != nil {
			key = "key"
		}
		path += "/{" + key + "}"
		o.Parameters = []parameter{{Name: key, In: "path", Required: true, Description: fmt.Sprintf("Any text of up to %d bytes.", wire.KeyMax), Schema: text}}
	}
	if !op.Triggerable {
		o.Parameters = append(o.Parameters, queryParameters(op.Request)...)
		return path, "get", o
	}
	o.Parameters = append(o.Parameters,
		parameter{Name: "Idempotency-Key", In: "header", Description: "A repeat with the same value is not applied again.", Schema: text},
		parameter{Name: "Prefer", In: "header", Description: "With respond-async, the request is checked and stored, and applied later.", Schema: text},
	)
	o.RequestBody = &message{Description: "It may also be the data of a CloudEvent, in binary or structured mode.", Required: true, Content: jsonOf(op.Request)}
	o.Responses["202"] = message{Description: "The request is stored.", Content: jsonOf(&jsonschema.Schema{Ref: "#/components/schemas/Accepted"})}
	if op.WebhookSecret != "" {
		o.Description = "It accepts webhook deliveries that are signed with the secret " + op.WebhookSecret + "."
	}
	return path, "post", o
}

// queryParameters describes what [queryBody] accepts.
func queryParameters(request *jsonschema.Schema) (all []parameter) {
	if request.Properties == nil {
		return nil
	}
	for name, s := range request.Properties.FromOldest() {
		if s == nil {
			continue
		}
		p := parameter{Name: name, In: "query", Required: slices.Contains(request.Required, name), Schema: s}
		if !isString(request, name) && !slices.Contains([]string{"integer", "number", "boolean"}, s.Type) {
			p.Schema, p.Content = nil, jsonOf(s)
		}
		all = append(all, p)
	}
	return all
}

// jsonOf returns JSON content with the schema s, which then is no document of its own.
func jsonOf(s *jsonschema.Schema) content {
	embedded := *s
	embedded.Version, embedded.ID = "", ""
	return content{wire.ContentTypeJSON: {&embedded}}
}
