package machine

import (
	"iter"
	"time"

	"muster/wire"
)

// This file decides when leases expire. A lease must not expire because of an outage that prevented
// its renewal. One of the replicas therefore periodically writes a probe, a value at least as large
// as a renewal, to one key in the lease bucket. A stored probe shows that renewals could be stored
// at that time. The probes define the renewal window ([RenewalWindow]), the latest period without
// an outage.

const (
	// followerDelay is the minimum extra time that a replica waits before it writes a probe or ends
	// a lease. The resolver does not wait, so normally only it writes.
	followerDelay = 200 * time.Millisecond
	// ProbeRetry is the delay before [Expirer.Reconcile] is called again after the write of a probe has
	// failed, or when the snapshot of the leases may be out of date.
	ProbeRetry = 100 * time.Millisecond
	// maxCheckInterval is the longest time between two calls of [Expirer.Reconcile]. It is shorter
	// than any lease's TTL, so Reconcile sees a new lease before that lease expires.
	maxCheckInterval = minTTL / 2
)

// Expirer is one replica's state for expiring leases. It schedules probes, and ends a lease only
// after a probe was stored at or after the lease's deadline. An outage alone therefore ends no
// lease, and replicas that have observed the same probe agree on which leases have expired.
type Expirer struct {
	delay           time.Duration // this replica's extra wait while it is not the resolver; see followerDelay
	started         time.Time     // when this replica started
	localWindow     RenewalWindow // window assumed while there are no leases, and hence no probes
	lastRejected    time.Time     // when the server last rejected a probe
	revisionUnknown bool          // the last probe was not confirmed as stored, so the key's revision must be reread
	probeSize       int           // bytes to pad a probe to: the size of the largest renewal
	tooLargeSize    int           // a size known to exceed the bucket's value limit; 0 if none
}

// NewExpirer returns the Expirer for a replica that started at the given time. rand is a random
// number in [0, 1) that staggers the replicas' writes.
func NewExpirer(started time.Time, rand float64) Expirer {
	return Expirer{started: started, delay: followerDelay + time.Duration(rand*float64(followerDelay))}
}

// LatestProbe is the latest probe that a replica has observed. A nil *LatestProbe means that there
// is none.
type LatestProbe struct {
	Open                 // the [RenewalWindow] that the probe reports
	Revision   uint64    // revision of the probe key
	serverTime time.Time // server's timestamp; zero for our own probe until the watch delivers it
}

// Observe returns the latest probe after the watch has delivered r, a revision of the probe key.
// stored is when r was written, on this process's clock. For a delete marker or a redelivered
// revision Observe returns t itself, so that rereading a probe does not make it appear newer. If r
// cannot be decoded, Observe returns an error together with a LatestProbe whose window is unknown.
func (t *LatestProbe) Observe(r wire.Revision, stored time.Time) (*LatestProbe, error) {
	if r.Marker || t != nil && t.Revision == r.Revision && t.serverTime.Equal(r.Time) {
		return t, nil
	}
	o, err := decodeProbe(r.Value, stored, r.Time)
	return &LatestProbe{o, r.Revision, r.Time}, err
}

// window returns the renewal window according to the probe, or the unknown window if t is nil.
func (t *LatestProbe) window() RenewalWindow {
	if t == nil {
		return RenewalWindow{}
	}
	return t.Open
}

// Expired reports whether lease l has expired, although its key still exists. It returns false if l
// is corrupt or is not at the given revision.
func (t *LatestProbe) Expired(l Item[*Lease], revision uint64, now time.Time) bool {
	return l.Revision == revision && l.Err == nil && t.window().isExpired(l, now)
}

// Leases is the input of [Expirer.Reconcile]: a replica's snapshot of the leases of all services.
type Leases struct {
	All      iter.Seq[Item[*Lease]]
	Blind    bool         // the snapshot may be out of date, for example while disconnected
	Told     *LatestProbe // the latest probe; nil if none was observed
	Resolves bool         // this replica is the resolver
	Now      time.Time
}

// Actions lists the actions that the caller of [Expirer.Reconcile] must execute, in field order.
type Actions struct {
	End  []End     // expired leases to mark as ended
	Tell bool      // write a probe, built with [Expirer.NextProbe]
	Next time.Time // when to call Reconcile again; ignored if Tell is set
}

// End is the write that marks an expired lease as ended.
type End struct {
	Key     string
	Value   []byte // the encoded lease with Ended set
	Follows uint64 // expected revision of the key, so that a concurrent renewal wins
}

// Reconcile checks all leases. It returns the Expirer's next state and the actions to execute.
func (e Expirer) Reconcile(in Leases) (Expirer, Actions) {
	if in.Blind {
		return e, Actions{Next: in.Now.Add(ProbeRetry)}
	}
	delay := e.delay
	if in.Resolves {
		delay = 0
	}
	if e.localWindow.lastProbe.IsZero() && in.Told == nil { // No probe exists yet: assume a window since startup.
		e.localWindow = RenewalWindow{lastProbe: e.started, openedAt: e.started}
	}
	window, next, anyLive, needsProbe, maxUnknownBytes := in.Told.window(), in.Now.Add(maxCheckInterval), false, false, 0
	var expired []Item[*Lease]
	for l := range in.All {
		if l.Gone || l.Err != nil || !l.Value.isLive() { // deleted, corrupt or no longer live
			continue
		}
		anyLive, maxUnknownBytes = true, max(maxUnknownBytes, len(l.Value.Rest))
		switch end := window.deadline(l, in.Now).Add(delay); {
		case in.Now.Before(end):
			next = earlier(next, end)
		case window.isExpired(l, in.Now):
			expired = append(expired, l)
		default:
			needsProbe = true // The deadline has passed, but no probe was stored since.
		}
	}
	if !anyLive {
		e.localWindow = idleWindow(in.Now)
		return e, Actions{Next: in.Now.Add(maxCheckInterval)}
	}
	// Make the probe as large as the largest renewal. A renewal stores the lease and an idempotency
	// record for detecting retries. Both contain the unknown JSON fields, so those count twice.
	if e.probeSize = minProbeSize + 2*maxUnknownBytes; e.tooLargeSize > 0 {
		e.probeSize = min(e.probeSize, e.tooLargeSize/2)
	}
	probeDue := window.lastProbe.Add(probeInterval + delay)
	actions := Actions{Tell: needsProbe || !in.Now.Before(probeDue), Next: earlier(next, probeDue)}
	if in.Now.Before(probeDue) { // End leases only if no periodic probe is overdue.
		actions.End = endWrites(expired)
	}
	return e, actions
}

func endWrites(expired []Item[*Lease]) []End {
	all := make([]End, len(expired))
	for i, l := range expired {
		ended := *l.Value
		ended.Ended = true
		all[i] = End{Key: l.Key, Value: Encode(&ended), Follows: l.Revision}
	}
	return all
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

// Probe is a probe that is ready to be written.
type Probe struct {
	Value     []byte // the encoded, padded probe
	Follows   uint64 // expected revision of the probe key
	Unsure    bool   // Follows may be wrong: read the key first, and write only if it is absent or at Follows
	createdAt time.Time
	Open      // the [RenewalWindow] that the probe reports
}

// NextProbe builds the probe that follows last, which may be nil. now is the current time on this
// process's clock, and serverNow is the same instant on the NATS server's clock.
func (e Expirer) NextProbe(last *LatestProbe, now, serverNow time.Time) Probe {
	p := Probe{Unsure: last == nil || e.revisionUnknown, createdAt: now, Open: last.window().withLocal(e.localWindow, e.lastRejected, now)}
	if last != nil {
		p.Follows = last.Revision
	}
	p.Value = pad(p.encodeProbe(now, serverNow), e.probeSize)
	return p
}

// Stored returns p as the latest probe, after p was stored at the given revision.
func (p Probe) Stored(revision uint64) *LatestProbe {
	t := &LatestProbe{Open: p.Open, Revision: revision}
	t.lastProbe = p.createdAt
	return t
}

// ProbeResult is the result of writing a probe.
type ProbeResult int

// The results of writing a probe. Only ProbeRefused counts as an outage, because only it implies
// that a renewal would have failed too.
const (
	ProbeStored   ProbeResult = iota + 1 // the probe was stored
	ProbeConflict                        // the key was changed or removed concurrently, or no reply came
	ProbeTooLarge                        // the probe exceeds the bucket's value limit; stored leases do not, so the probe must shrink
	ProbeRefused                         // any other failure, such as a full bucket
)

// Wrote returns the Expirer's state after an attempt to write probe p.
func (e Expirer) Wrote(p Probe, result ProbeResult) Expirer {
	e.revisionUnknown = result != ProbeStored
	switch result {
	case ProbeTooLarge:
		e.tooLargeSize = len(p.Value)
	case ProbeRefused:
		e.lastRejected = p.createdAt
	case ProbeStored, ProbeConflict:
	}
	return e
}
