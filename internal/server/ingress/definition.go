package ingress

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/invopop/jsonschema"
	"github.com/nats-io/nats.go"

	"muster/internal/custom"
	"muster/internal/fn/budget"
	"muster/internal/schema"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file finds the schemas of a function.

// cacheLifetime is how long a definition or a secret may be out of date.
const cacheLifetime = time.Second

// cache holds the results of load. It keeps no errors, so unknown names do not make it grow.
type cache[T any] struct {
	load    func(ctx context.Context, name string) (T, error)
	entries sync.Map // of cached[T], by name
}

type cached[T any] struct {
	value T
	asked time.Time
}

func (c *cache[T]) get(ctx context.Context, name string) (T, error) {
	if entry, isKnown := c.entries.Load(name); isKnown && time.Since(entry.(cached[T]).asked) < cacheLifetime {
		return entry.(cached[T]).value, nil
	}
	// A client that has half-closed its connection still waits for the response.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lookupTimeout)
	defer cancel()
	asked := time.Now()
	value, err := c.load(ctx, name)
	if err != nil {
		c.entries.Delete(name)
		return value, err
	}
	c.entries.Store(name, cached[T]{value, asked})
	return value, nil
}

// definition holds a function's schemas.
type definition struct {
	*spec.Schemas
	ops map[string]opDefinition
}

type opDefinition struct {
	spec.OpSchemas
	rules func() *schema.Rules // of its request
}

func newDefinition(function string, schemas []byte) (*definition, error) {
	decoded, err := spec.DecodeDefinition(function, schemas)
	if err != nil {
		return nil, err
	}
	d := &definition{decoded, map[string]opDefinition{}}
	for name, op := range d.Ops {
		d.ops[name] = opDefinition{op, sync.OnceValue(func() *schema.Rules { return rulesOf(op.Request).Metered(budget.Checks(function)) })}
	}
	return d, nil
}

// rulesOf checks only the types of a request whose patterns would cost the node too much. The function
// still checks the rest.
func rulesOf(request *jsonschema.Schema) *schema.Rules {
	if schema.PatternSize(request) > schema.MaxPatternSize {
		return schema.TypesOf(request)
	}
	return schema.FromPublished(request)
}

// readDefinition reads the schemas that the registry has stored.
func (g *Ingress) readDefinition(ctx context.Context, function string) (*definition, error) {
	stored, err := store.Read(ctx, g.bus.Bucket(spec.Functions), custom.DefinitionKey(function))
	if err != nil {
		return nil, err
	} else if stored.Absent() {
		return nil, refuse(notFound, "the function %s is not known; check its name, and start it", function)
	}
	return newDefinition(function, stored.Value)
}

// definitionOf returns a function's schemas to a session that may call it.
func (g *Ingress) definitionOf(ctx context.Context, s *session, function string) (*definition, error) {
	if s.function != "" && s.function != function {
		return nil, refuse(forbidden, "this token is for the function %s", s.function)
	}
	d, err := g.definitions.get(ctx, function)
	if !isNotFound(err) {
		return d, err
	}
	// A function or a registry of an earlier release stores no schemas.
	if reply, askErr := s.request(&nats.Msg{Subject: wire.Subject(function, "schema")}); askErr == nil && reply.Header.Get(wire.HeaderErrorCode) == "" {
		return newDefinition(function, reply.Data)
	}
	return nil, err
}

func isNotFound(err error) bool {
	e, isOwn := errors.AsType[*wire.Error](err)
	return isOwn && e.Code == notFound
}

// opOf returns the schemas of a request's op.
func (g *Ingress) opOf(x *exchange) (opDefinition, error) {
	d, err := g.definitionOf(x.Context(), x.session, x.function)
	if err != nil {
		return opDefinition{}, err
	}
	op, exists := d.ops[x.op]
	if !exists {
		return op, refuse(notFound, "the function %s has no op %s; see /%[1]s/%[3]s", x.function, x.op, openAPIFile)
	}
	return op, nil
}
