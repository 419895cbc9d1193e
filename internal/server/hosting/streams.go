package hosting

import (
	"context"
	"slices"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/deployment"
	"muster/internal/lanes"
	"muster/runtime/pulse"
	"muster/wire"
)

// This file finds the work that no request announces. One look at the node's own copies of the streams
// replaces the polls of all idle functions, and needs no message.

// activity is what the node's server says about its streams.
type activity struct {
	streams map[string]streamMark
	pending map[string]bool // the consumers of triggers that have work; only their leaders know all of it
}

// streamMark changes when a stream gets a message, or is replaced.
type streamMark struct {
	created  time.Time
	last     uint64
	messages uint64
	leader   string // "" during an election, and on a single node
}

func markOf(s *server.StreamDetail) streamMark {
	mark := streamMark{created: s.Created, last: s.State.LastSeq, messages: s.State.Msgs}
	if s.Cluster != nil && len(s.Cluster.Replicas) > 0 {
		mark.leader = s.Cluster.Leader
	}
	return mark
}

func (h *Host) observe() (a activity, err error) {
	a = activity{streams: map[string]streamMark{}, pending: map[string]bool{}}
	visit := func(withConsumers bool, f func(*server.StreamDetail)) {
		var info *server.JSInfo
		if info, err = h.LocalStreams(withConsumers); err == nil {
			for _, account := range info.AccountDetails {
				for i := range account.Streams {
					f(&account.Streams[i])
				}
			}
		}
	}
	visit(false, func(s *server.StreamDetail) { a.streams[s.Name] = markOf(s) })
	if a.streams[wire.StreamTriggers].messages > 0 {
		visit(true, func(s *server.StreamDetail) {
			for _, c := range s.Consumer {
				if s.Name == wire.StreamTriggers && (c.NumPending > 0 || c.NumAckPending > 0) {
					a.pending[c.Name] = true
				}
			}
		})
	}
	return a, err
}

// hasWork reports whether a function that reacts to the given kinds has work, or has had some since before.
func (a activity) hasWork(before activity, function string, kinds []string, takesSubjects bool) bool {
	watched := []string{wire.BucketStream(custom.Bucket(function))}
	for _, kind := range kinds {
		if slices.Contains(custom.BuiltInKinds, kind) {
			watched = append(watched, wire.StreamEvents)
		} else {
			watched = append(watched, custom.EventStream(kind))
		}
	}

	hasChanged := slices.ContainsFunc(watched, func(stream string) bool { return a.hasChanged(before, stream) })
	hasMessages := takesSubjects && a.streams[custom.SourceStream(function)].messages > 0
	return hasChanged || hasMessages || a.hasTriggers(function)
}

func (a activity) hasChanged(before activity, stream string) bool {
	current, old := a.streams[stream], before.streams[stream]
	return current.last != old.last || !current.created.Equal(old.created)
}

func (a activity) hasTriggers(function string) bool {
	return a.pending[wire.DurableTriggers(function)] || a.pending[wire.DurableTriggers(custom.Jobs(function))]
}

func (h *Host) activeInstances() (active []*instance) {
	for _, f := range h.all() {
		active = append(active, slices.DeleteFunc(f.snapshot(), func(i *instance) bool { return !i.isActive() })...)
	}
	return active
}

// watchStreams places the instances and wakes those that have work, until ctx ends.
func (h *Host) watchStreams(ctx context.Context) {
	queries := make(chan deployment.Query, 1)
	h.peers.Store(&peers{})
	h.tasks.Go(func() { h.askPeers(ctx, queries) })

	var before activity
	for ctxtime.Sleep(ctx, pulse.Align(pollInterval)) {
		active := h.activeInstances()
		if len(active) == 0 {
			continue
		}

		now, err := h.observe()
		query := deployment.Query{Claims: true, Called: lanes.Called(time.Now())}
		for _, i := range active {
			i.place(now, before, *h.peers.Load())
			if err != nil || now.hasWork(before, i.name, i.def.Kinds(), len(i.def.Subscriptions) > 0) {
				i.demand.noteWork()
			}
			if now.hasTriggers(i.name) {
				query.Triggered = append(query.Triggered, i.name)
			}
		}
		before = now

		select {
		case queries <- query:
		default: // the next pass finds the same triggers
		}
	}
}
