package kv

import (
	"context"
	"slices"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/server"
	"muster/runtime/spec"
	"muster/wire"
)

// InUse returns the names of those buckets that hold a record. It creates no bucket, and leaves out
// those that it cannot inspect and those that a function of this process writes to.
func (a *Account) InUse(ctx context.Context, buckets []spec.BucketSpec) (names []string) {
	a.mu.Lock()
	buckets = slices.DeleteFunc(slices.Clone(buckets), func(b spec.BucketSpec) bool { return a.buckets[b.Name] != nil && a.buckets[b.Name].owned.Load() })
	a.mu.Unlock()
	if len(buckets) == 0 || !a.link.NC.IsConnected() {
		return nil
	}
	allowed := a.permissions(ctx)
	for _, b := range buckets {
		if a.hasRecord(ctx, b, allowed) {
			names = append(names, b.Name)
		}
	}
	return names
}

// hasRecord counts a deleted key as a record if the NATS user may list the keys but not read them.
func (a *Account) hasRecord(ctx context.Context, b spec.BucketSpec, allowed server.Subjects) bool {
	name := wire.BucketStream(b.Name)
	if !allowed.Covers(wire.APIStreamInfo(name)) {
		return false
	}
	stream, err := a.link.JS.Stream(ctx, name)
	if err != nil {
		return false
	}
	info, err := stream.Info(ctx, jetstream.WithSubjectFilter(b.Records()))
	if err != nil {
		return false
	}
	for subject := range info.State.Subjects {
		if !wire.ValidName(wire.SubjectKey(b.Name, subject)) { // an internal key
			continue
		}
		if !allowed.Covers(wire.APIMessageGet(name)) {
			return true
		}
		var got server.GetReply
		body, err := json.Marshal(server.GetRequest{LastFor: subject})
		if err != nil || a.link.Ask(ctx, wire.APIMessageGet(name), body, &got) != nil {
			return false
		}
		if r, err := revisionOf(&got, ""); err == nil && !r.Absent() {
			return true
		}
	}
	return false
}
