// Package host serves a custom function on NATS. It turns the function's definition into a
// [spec.Function] for package runtime, and adds the background work. Start with [Run], which serves it in a
// process of its own, or with [Open].
//
// A function's bucket holds several kinds of key, so that one atomic write can change any of them. A
// record's key is escaped by [wire.EscapeKey]; the code calls that form a token.
//
//	<key>                a record
//	_done.<id>           an effect or a send whose job has stored its outcome (awaited.go)
//	_ids.seed            the secret from which ids are derived (ids.go)
//	_schedule.<id>       the next tick of a schedule (schedules.go)
//	_work.<segment>.<n>  a pending key: one send, fetch, effect or result (pending_*.go)
//	_lease.work          the replica that runs the pending keys (pending_lease.go)
//	_out.<id>            messages that become triggers: replays, and all while a replica lacks pending keys (outbox.go)
//	_timer.<key>.<name>  a timer (timers.go)
//	_overdue.timers      how many timers are overdue, for status (timer_overdue.go)
//	_source.<subject>    when a subscription's latest batch was first relayed (sources.go)
//	_cursor.<kind>       how far a reaction has read its events (reactions.go)
//	_keys.<id>           a node of the sorted index of the records' keys (key_index.go)
//	_trim.cursor         how far old revisions have been removed (trim.go)
//
// The preferred writer does the background work. That is only an optimization: any number of
// replicas can do it at once without applying anything twice.
package host

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/internal/fn/letter"
	"muster/internal/fn/share"
	"muster/runtime"
	"muster/runtime/spec"
	"muster/runtime/store"
)

// host is one replica of a function.
type host struct {
	def      *core.Function
	bus      *runtime.Bus
	bucket   *runtime.Bucket
	records  *store.Store[*core.Record]
	log      *slog.Logger
	tracer   spec.Tracer // nil if tracing is off
	isHosted bool        // see [Options.Hosted]

	preferred atomic.Bool   // this replica does the background work
	lastWrite atomic.Uint64 // a recent revision that this replica has written
	// bulkUntil is when the consumers of a load in bulk will be gone, in Unix milliseconds.
	bulkUntil atomic.Int64
	seed      atomic.Pointer[string] // nil until it is loaded
	problems  problems

	outboxWake chan struct{}
	timers     *timers
	scheduler  *scheduler
	reactions  []*reaction
	effects    singleflight.Group // the running effects, by id
	readable   readableCheck
	space      *space
	sources    *sources
	meter      *share.Meter
	letters    letter.Sender
	finished   finishedWork
	index      *keyIndex
}

func newHost(def *core.Function, bus *runtime.Bus, log *slog.Logger) *host {
	h := &host{def: def, bus: bus, log: log, outboxWake: make(chan struct{}, 1), problems: problems{log: log}}
	h.bucket = bus.Bucket(spec.Custom(def.Name, custom.Grants{}).Buckets[0].Bucket)
	h.index, h.scheduler = newKeyIndex(h), newScheduler(h)
	h.records = store.New(observedBucket{h.bucket, h}, store.Codec[*core.Record]{
		New: func() *core.Record { return &core.Record{} },
		Decode: func(value []byte) (*core.Record, error) {
			r, err := def.Decode(value)
			return &r, err
		},
		Encode:   func(r *core.Record) []byte { return def.Encode(*r) },
		Clone:    func(r *core.Record) *core.Record { return new(*r) },
		Isolated: true, NoteOnly: true,
	}, store.Config{EventType: custom.EventType(def.Name)})
	h.timers, h.space, h.sources = newTimers(h), newSpace(h), newSources(h)
	h.meter = newMeter(h)
	h.letters = letter.Sender{Function: def.Name, Now: h.now, MaxPayload: bus.Conn().MaxPayload}
	h.finished = newFinishedWork(def.Name)
	for _, kind := range slices.Sorted(maps.Keys(def.Reactions)) {
		h.reactions = append(h.reactions, &reaction{host: h, kind: kind})
	}
	return h
}

// function returns the description that package runtime serves.
func (h *host) function(version string) spec.Function {
	f := spec.Custom(h.def.Name, h.def.Grants())
	f.Version, f.Description = version, "a custom function with one record for each "+h.def.Key
	f.Ops, f.PrivateOps = h.ops()
	f.Jobs, f.Preferred, f.Postponed = h.jobs(), h.preferred.Store, h.postponed
	f.Paused = h.isPaused
	f.Tasks = []func(context.Context){
		h.scheduler.run, h.index.maintain,
		h.relay, h.timers.follow, h.timers.run, h.runSchedules, h.expire, h.checkRecords, h.awaitSeed, h.space.run, h.sources.run, h.sources.keepRoom,
		h.timers.reportOverdue,
		func(ctx context.Context) { h.publishDefinition(ctx, f) },
	}
	for _, r := range h.reactions {
		f.Tasks = append(f.Tasks, r.run)
	}
	return f
}

// now returns the time by the NATS server's clock, which all replicas share.
func (h *host) now() time.Time { return h.bucket.Now().UTC() }

func signal(wake chan struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

const (
	pollInterval = 100 * time.Millisecond // between two checks whether the bucket has grown
	idleRescan   = 5 * time.Second        // between two reads of a bucket that has not
	readTimeout  = 5 * time.Second
	// catchUpLag is how many revisions a follower must be behind to use its catchUp.
	catchUpLag = 100
)
