package acceptance

import (
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"muster/wire"
)

// leasedBackend is a workload of TestRandomFaults: a well-behaved backend of service "web". It renews
// its lease every second and retries promptly on failure, so a fresh lookup result must always list
// it.
type leasedBackend struct {
	name    string
	lease   string // "" while not registered
	renewed time.Time

	mu    sync.Mutex
	since time.Time // when it registered; zero while not registered
}

const (
	// backendTTL is long enough to survive every second renewal going to a frozen replica.
	backendTTL = 6 * time.Second
	// backendPropagation is how long after a registration a fresh lookup result may still omit the
	// backend.
	backendPropagation = 4 * time.Second
)

// startBackend starts the renewal loop and the lookup loop of a new backend.
func (d *randomFaultTest) startBackend(name string) *leasedBackend {
	t := &leasedBackend{name: name}
	d.loop(100*time.Millisecond, func(int) { t.renew(d) })
	d.loop(40*time.Millisecond, func(int) { t.checkLookup(d) })
	return t
}

// renew registers the backend if it has no lease, or sends a heartbeat if one is due.
func (t *leasedBackend) renew(d *randomFaultTest) {
	if t.lease != "" && time.Since(t.renewed) < time.Second {
		return
	}
	op, body := "heartbeat", fmt.Sprintf(`{"lease":%q}`, t.lease)
	if t.lease == "" {
		op, body = "register", fmt.Sprintf(`{"address":"[fd00::7]:80","ttl":%q}`, backendTTL)
	}
	const wait = 300 * time.Millisecond
	a, err := tryRequest(d.nc, wait, "muster.resolve."+op+".web."+t.name, body, wire.HeaderTimeout, wait.String())
	switch {
	case err != nil || a.failure != nil && a.failure.Retryable:
	case a.failure != nil && a.failure.Code == wire.LeaseExpired:
		t.lease = ""
		t.setRegisteredSince(time.Time{})
	case a.failure != nil:
		d.reportViolation("backend %s: %s", t.name, a.raw)
	case t.lease != "":
		t.renewed = time.Now()
	default:
		var l wire.Lease
		if err := json.Unmarshal(a.raw, &l); err != nil {
			d.reportViolation("backend %s: %v: %s", t.name, err, a.raw)
		}
		t.lease, t.renewed = l.Lease, time.Now()
		t.setRegisteredSince(t.renewed)
	}
}

func (t *leasedBackend) setRegisteredSince(at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.since = at
}

func (t *leasedBackend) registeredSince() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.since
}

// checkLookup looks up the service. Once the registration has propagated, the result must list the
// backend, be marked stale, or be a retryable error, unless the server has lost writes since.
func (t *leasedBackend) checkLookup(d *randomFaultTest) {
	since, sent := t.registeredSince(), time.Now()
	a, err := tryRequest(d.nc, callerTimeout, "muster.resolve.lookup.web", "", wire.HeaderTimeout, callerTimeout.String())
	if err != nil {
		return
	}
	d.lookups.Add(1)
	if a.failure != nil {
		if !a.failure.Retryable && !since.IsZero() && sent.Sub(since) > backendPropagation && !d.lostSince(since) {
			d.reportViolation("backend %s has been registered since %s, but a lookup failed: %s", t.name, since.Format("15:04:05.000"), a.raw)
		}
		return
	}
	var got wire.Answer
	if err := json.Unmarshal(a.raw, &got); err != nil {
		d.reportViolation("lookup: %v: %s", err, a.raw)
		return
	}
	if got.Status == wire.StatusStale {
		d.stale.Add(1)
		return
	}
	listed := slices.ContainsFunc(got.Backends, func(b wire.Backend) bool { return b.Name == t.name })
	if !listed && !since.IsZero() && sent.Sub(since) > backendPropagation && !d.lostSince(since) {
		d.reportViolation("backend %s has been registered since %s and keeps renewing its lease, but a fresh lookup at %s omits it: %s",
			t.name, since.Format("15:04:05.000"), sent.Format("15:04:05.000"), a.raw)
	}
}
