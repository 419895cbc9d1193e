package registry

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/go-json-experiment/json"

	"muster/internal/custom"
	"muster/runtime"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file stores the schemas of each function for the HTTP ingress. While versions overlap, the one
// that started last has its schemas stored. Every replica keeps repeating its own, so they return after
// a rollback, a restore or a loss of the bucket.

// definitionKeys is the registry's access to the stored schemas.
var definitionKeys = runtime.Key{Bucket: wire.BucketFunctions, Key: custom.DefinitionKey("*"), Writes: true, Added: true}

func (r *registry) definitionOps() []runtime.Op {
	return []runtime.Op{runtime.NewOp[custom.Define, struct{}](runtime.Op{
		Name: "define", Description: "store the schemas of a custom function", IDs: []string{"function"}, Private: true, Added: true,
		Codes: []wire.Code{wire.Contended, wire.CorruptRecord},
	}, r.define)}
}

func (r *registry) define(ctx context.Context, req *runtime.Request[custom.Define]) (any, error) {
	function, schemas := req.IDs[0], req.Body.Schemas
	if err := checkName(function); err != nil {
		return nil, err
	}
	bucket := r.bus.Bucket(spec.Functions)
	stored, err := store.Read(ctx, bucket, custom.DefinitionKey(function))
	if err != nil || !stored.Absent() && bytes.Equal(stored.Value, schemas) {
		return struct{}{}, err
	}
	if !req.Body.Starting && !stored.Absent() {
		current, err := r.entries.View(ctx, function)
		if err != nil || isInUse(stored, current.Doc.status(function, r.now()).Versions, r.now()) {
			return struct{}{}, err
		}
	}
	if _, err := spec.DecodeDefinition(function, schemas); err != nil {
		return nil, err
	}
	return struct{}{}, writeDefinition(ctx, bucket, store.Entry{Key: custom.DefinitionKey(function), Value: schemas, Follows: stored.Revision})
}

// isInUse reports whether a replica with the stored schemas may be running. A new one may not have
// reported its version yet.
func isInUse(stored store.Revision, runningVersions []string, now time.Time) bool {
	var schemas struct {
		Version string `json:"version"`
	}
	return json.Unmarshal(stored.Value, &schemas) == nil && (now.Sub(stored.Time) < custom.ReportLifetime || slices.Contains(runningVersions, schemas.Version))
}

// removeDefinition deletes a function's schemas, so that the ingress accepts no more triggers for it.
func (r *registry) removeDefinition(ctx context.Context, function string) error {
	bucket := r.bus.Bucket(spec.Functions)
	stored, err := store.Read(ctx, bucket, custom.DefinitionKey(function))
	if err != nil || stored.Absent() {
		return err
	}
	header := map[string][]string{wire.HeaderKVOperation: {wire.KVPurge}, wire.HeaderRollup: {wire.RollupSubject}}
	return writeDefinition(ctx, bucket, store.Entry{Key: custom.DefinitionKey(function), Header: header, Follows: stored.Revision, TTL: time.Minute})
}

func writeDefinition(ctx context.Context, bucket *runtime.Bucket, e store.Entry) error {
	_, err := bucket.Write(ctx, []store.Entry{e})
	if _, isExplained := errors.AsType[*wire.Error](err); err == nil || isExplained {
		return err
	}
	return wire.Errorf(wire.Contended, "the write of the function's schemas was not confirmed; retry").Because(err)
}
