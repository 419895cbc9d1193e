package steer

// This file decides which node runs a hosted function.
//
// The node that leads the function's bucket always does its background work. While it serves the
// live version, it claims the function, and the other nodes defer to it. Without a claim, every node does
// the work. The bucket's Raft group is therefore the failure detector: a function moves as soon as its
// bucket can be written again.

// Placement is a node's part in running a hosted function. The zero value suits any other replica.
type Placement struct {
	Leads    bool // the node leads the function's bucket, so its replica should be the preferred writer
	Claims   bool // the node tells its peers that it does the background work
	Attracts bool // the node takes nearly all requests, so that the others need no replica
	Defers   bool // another node does the background work, so a replica here only serves requests
	Light    bool // the function has too little load for writes to conflict
	Quiet    bool // the replica may poll less often, because the node tells it of changes
}

// Observation is what a node knows about a function in one pass. It makes two passes a second.
type Observation struct {
	Leads       bool   // the node leads the bucket, which has copies on other nodes
	Healthy     bool   // the node serves the live version
	CannotStart bool   // the node has failed to start a process for it
	Claimed     bool   // a peer claims the function, and no other node is known to lead its bucket
	PeerMissing bool   // a peer has just stopped answering, so streams may be electing leaders
	Load        uint64 // requests and revisions since the previous pass
}

const (
	// handoverPasses is how long a node keeps deferring without a claim, so that a new leader can make one.
	handoverPasses = 6

	// A function becomes busy after busyPasses in a row with more than busyLoad, and stops being so after
	// calmPasses in a row without. All nodes share the reads of a busy function, and its overload.
	busyLoad   = 10
	busyPasses = 4
	calmPasses = 20
)

// Placer holds what a node remembers about a function between passes. It counts passes instead of time,
// so a node does not mistake its own stall for a peer's silence.
type Placer struct {
	deferFor int // remaining passes
	isBusy   bool
	contrary int // passes in a row whose load has contradicted isBusy
}

// Place returns the placement that holds until the next pass.
func (p *Placer) Place(o Observation) Placement {
	// The attraction lasts one pass longer, in which the preferred writer adds its own subscriptions.
	wasBusy := p.isBusy
	p.addLoad(o.Load)

	switch {
	case o.Leads && o.CannotStart: // without its claim, the other nodes take over
		o.Leads, p.deferFor = false, 1
	case o.Leads:
		p.deferFor = 0
	case o.Claimed:
		p.deferFor = handoverPasses
	case p.deferFor > 0:
		p.deferFor--
	}

	claims := o.Leads && o.Healthy
	return Placement{
		Leads:    o.Leads,
		Claims:   claims,
		Attracts: claims && !(wasBusy && p.isBusy),
		Defers:   p.deferFor > 0,
		Light:    !p.isBusy,
		Quiet:    !p.isBusy && !o.PeerMissing,
	}
}

func (p *Placer) addLoad(load uint64) {
	isHigh := load > busyLoad
	if isHigh == p.isBusy {
		p.contrary = 0
		return
	}

	p.contrary++
	if isHigh && p.contrary == busyPasses || p.contrary == calmPasses {
		p.isBusy, p.contrary = isHigh, 0
	}
}
