package machine

import (
	"bytes"
	"fmt"
	"time"

	"github.com/go-json-experiment/json"
)

// Only time during which a lease could be renewed counts towards its expiry. This file tracks that
// time as a renewal window, which is open while a replica is running and NATS stores its writes. As
// long as any lease exists, one of the replicas writes a probe (a test write) to a key in the lease
// bucket every probeInterval. A gap of more than maxProbeGap is an outage, during which the window
// is closed. Each probe summarizes the window, so a replica that starts later needs only the latest
// probe.
//
// A probe must fail whenever a renewal would fail for lack of space. A full bucket may accept a
// small value and reject a large one, or accept a value that is no larger than the one it replaces.
// A probe is therefore padded to the size of the largest renewal, and is stored only if it fits in
// addition to the previous probe.
const (
	probeInterval = 700 * time.Millisecond
	maxProbeGap   = 2 * time.Second // a longer gap between probes closes the window
	minProbeSize  = 2 << 10         // a renewal with its idempotency record fits in this many bytes, unknown JSON fields aside
)

// probeValue is the stored form of a probe. Its durations are as of the time of writing.
type probeValue struct {
	OpenMS   int64     `json:"open_ms"`           // how long the window has been open
	ClosedMS int64     `json:"closed_ms"`         // how long it was closed before that; 0 if unknown
	QuietMS  int64     `json:"quiet_ms,omitzero"` // time since the previous probe
	Sent     time.Time `json:"sent,omitzero"`     // when the probe was sent, on the NATS server's clock
}

// RenewalWindow is the latest period during which leases could be renewed. Its times are on this
// process's clock. The zero value means that no such period is known.
type RenewalWindow struct {
	lastProbe time.Time // when the latest probe was stored
	openedAt  time.Time // when the current window opened
	closedAt  time.Time // when the previous window closed; zero if unknown
}

// decodeProbe returns the window that a probe describes. stored and serverTime are the time at
// which the probe was stored, on this process's clock and on the NATS server's clock.
func decodeProbe(value []byte, stored, serverTime time.Time) (RenewalWindow, error) {
	var v probeValue
	if err := json.Unmarshal(value, &v); err != nil {
		return RenewalWindow{}, fmt.Errorf("decode lease renewal probe: %w", err)
	}
	// A stalled server stores a probe late, and delays renewals just as long. Count that delay as
	// part of the gap since the previous probe.
	gap := max(serverTime.Sub(v.Sent), 0) + time.Duration(max(v.QuietMS, 0))*time.Millisecond
	if !v.Sent.IsZero() && gap > maxProbeGap {
		return RenewalWindow{lastProbe: stored, openedAt: stored, closedAt: stored.Add(-gap)}, nil
	}
	w := RenewalWindow{lastProbe: stored, openedAt: stored.Add(-time.Duration(max(v.OpenMS, 0)) * time.Millisecond)}
	if v.ClosedMS > 0 {
		w.closedAt = w.openedAt.Add(-time.Duration(v.ClosedMS) * time.Millisecond)
	}
	return w, nil
}

// asOf returns the window at time now. If the latest probe is too old, the window closed at that
// probe and can reopen no earlier than now.
func (w RenewalWindow) asOf(now time.Time) RenewalWindow {
	if now.Sub(w.lastProbe) <= maxProbeGap {
		return w
	}
	return w.reopen(now)
}

// reopen returns a window that opens at now, after an outage that began at the latest probe.
func (w RenewalWindow) reopen(now time.Time) RenewalWindow {
	return RenewalWindow{lastProbe: w.lastProbe, openedAt: now, closedAt: w.lastProbe}
}

// idleWindow returns the window that a replica assumes when it observes no live lease at time now,
// since no probes are written then. The window starts slightly in the past. A lease that is already
// stored but has not reached this replica yet then falls inside the window, and gets no extension.
func idleWindow(now time.Time) RenewalWindow {
	return RenewalWindow{lastProbe: now, openedAt: now.Add(-maxProbeGap)}
}

// withLocal returns the window to report in a new probe. It combines w, the window of the latest
// probe, with this replica's own observations. local is the replica's idleWindow from when it last
// observed no leases, and lastRejected is when the NATS server last rejected a probe from this
// replica. A rejection after the latest stored probe counts as an outage.
func (w RenewalWindow) withLocal(local RenewalWindow, lastRejected, now time.Time) RenewalWindow {
	if local.lastProbe.After(w.lastProbe) { // No probes are written while there are no leases.
		w = local
	}
	if lastRejected.After(w.lastProbe) {
		return w.reopen(now)
	}
	return w.asOf(now)
}

// encodeProbe encodes the window as a probe. serverNow is now on the NATS server's clock.
func (w RenewalWindow) encodeProbe(now, serverNow time.Time) []byte {
	v := probeValue{Sent: serverNow}
	if !w.lastProbe.IsZero() {
		v.QuietMS = now.Sub(w.lastProbe).Milliseconds()
	}
	w = w.asOf(now)
	v.OpenMS = now.Sub(w.openedAt).Milliseconds()
	if !w.closedAt.IsZero() {
		v.ClosedMS = w.openedAt.Sub(w.closedAt).Milliseconds()
	}
	return Encode(v)
}

// pad appends spaces to a JSON value until it is at least size bytes long.
func pad(value []byte, size int) []byte {
	return append(value, bytes.Repeat([]byte{' '}, max(size-len(value), 0))...)
}

// expiry returns when a lease that was written at time stored expires. If the window has been open
// since then, the lease expires after its TTL. Otherwise the lease gets, from the reopening, the
// time it had left when the window closed plus one full TTL, because the backend may need that long
// to notice that the outage is over.
func (w RenewalWindow) expiry(stored time.Time, ttl time.Duration) time.Time {
	if !stored.Before(w.openedAt) {
		return stored.Add(ttl)
	}
	left := ttl
	if !w.closedAt.IsZero() {
		left = min(max(ttl-w.closedAt.Sub(stored), 0), ttl)
	}
	return w.openedAt.Add(left + ttl)
}

// deadline returns when lease l should be ended, given the information available at time now. While
// the window is closed, the result is always in the future.
func (w RenewalWindow) deadline(l Item[*Lease], now time.Time) time.Time {
	end := l.Stored.Add(l.Value.ttl) // Stored is the time of the last renewal
	if now.Before(end) {
		return end
	}
	return w.asOf(now).expiry(l.Stored, l.Value.ttl)
}

// isExpired reports whether the deadline of lease l has passed and a probe was stored at or after
// the deadline, which proves that the backend could have renewed the lease.
func (w RenewalWindow) isExpired(l Item[*Lease], now time.Time) bool {
	end := w.deadline(l, now)
	return !now.Before(end) && !w.lastProbe.Before(end)
}
