package hosting

import (
	"muster/internal/custom"
	"muster/internal/steer"
	"muster/wire"
)

// This file applies the decisions of [steer.Placer] to an instance.

// placement is one decision. It is immutable once published.
type placement struct {
	steer.Placement
	superseded chan struct{} // closed when there is a different one
}

func newPlacement(p steer.Placement) *placement {
	return &placement{Placement: p, superseded: make(chan struct{})}
}

func (d *demand) placement() *placement {
	if d.placed.Load() == nil {
		d.placed.CompareAndSwap(nil, newPlacement(steer.Placement{Light: true}))
	}
	return d.placed.Load()
}

// place makes one pass for the instance. Only watchStreams calls it.
func (i *instance) place(now, before activity, others peers) {
	d := &i.demand
	stream := wire.BucketStream(custom.Bucket(i.name))
	bucket := now.streams[stream]
	revisions := bucket.last - min(before.streams[stream].last, bucket.last)

	old := d.placement()
	p := d.placer.Place(steer.Observation{
		Leads:       bucket.leader == i.host.Name(),
		Healthy:     i.isHealthy(),
		CannotStart: i.pool.CannotStart(),
		Claimed:     others.claim(i.name, bucket.leader),
		PeerMissing: others.anyMissing(),
		Load:        revisions + d.newRequests(),
	})
	if p != old.Placement {
		d.placed.Store(newPlacement(p))
		close(old.superseded)
	}

	// A quiet replica relies on the node to notice changes between its polls.
	switch r := d.running(); {
	case r == nil || !old.Quiet:
	case !p.Quiet:
		r.PollStreams()
	case now.hasChanged(before, stream):
		r.PollBucket()
	}
}

// isHealthy reports whether the other nodes can leave the function to this instance. It ignores the
// replica's problems: most come from overload or an outage, which further replicas would make worse.
func (i *instance) isHealthy() bool {
	isLive := !i.isRetired() && i.version.Number == i.current().record.Live
	return isLive && i.takesRequests() && i.fetchFailure.Load() == nil
}

// newRequests returns how many requests and triggers the replica has received since the last call.
func (d *demand) newRequests() uint64 {
	var total uint64
	if r := d.running(); r != nil {
		total = r.Service().Requests()
	}

	added := total - min(d.counted, total)
	d.counted = total
	return added
}
