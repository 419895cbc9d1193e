//go:build faults

package acceptance

import (
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"muster/wire"
)

// tenant is a backend that does nothing wrong: it asks for its lease to be renewed every second, and at once again when that fails.
type tenant struct {
	name    string
	lease   string
	renewed time.Time

	mu    sync.Mutex
	since time.Time // it is registered; zero: it is not
}

const (
	// tenantTTL is long enough for requests that go to a replica that is frozen, at every other try.
	tenantTTL = 6 * time.Second
	// tenantNews is how long a lookup may be sure without having heard of a new backend.
	tenantNews = 4 * time.Second
)

func (d *disorder) rent(name string) *tenant {
	t := &tenant{name: name}
	d.each(100*time.Millisecond, func(int) { t.renew(d) })
	d.each(40*time.Millisecond, func(int) { t.look(d) })
	return t
}

func (t *tenant) renew(d *disorder) {
	if t.lease != "" && time.Since(t.renewed) < time.Second {
		return
	}
	op, body := "heartbeat", fmt.Sprintf(`{"lease":%q}`, t.lease)
	if t.lease == "" {
		op, body = "register", fmt.Sprintf(`{"address":"[fd00::7]:80","ttl":%q}`, tenantTTL)
	}
	const wait = 300 * time.Millisecond
	a, err := try(d.nc, wait, "muster.resolve."+op+".web."+t.name, body, wire.HeaderTimeout, wait.String())
	switch {
	case err != nil || a.failure != nil && a.failure.Retryable:
	case a.failure != nil && a.failure.Code == wire.LeaseExpired:
		t.lease = ""
		t.registered(time.Time{})
	case a.failure != nil:
		d.wrong("backend %s: %s", t.name, a.raw)
	case t.lease != "":
		t.renewed = time.Now()
	default:
		var l wire.Lease
		if err := json.Unmarshal(a.raw, &l); err != nil {
			d.wrong("backend %s: %v: %s", t.name, err, a.raw)
		}
		t.lease, t.renewed = l.Lease, time.Now()
		t.registered(t.renewed)
	}
}

func (t *tenant) registered(at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.since = at
}

func (t *tenant) registeredSince() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.since
}

// look asks for the backend. Nobody may say surely that it is not there.
func (t *tenant) look(d *disorder) {
	since, asked := t.registeredSince(), time.Now()
	a, err := try(d.nc, patience, "muster.resolve.lookup.web", "", wire.HeaderTimeout, patience.String())
	if err != nil {
		return
	}
	d.looked.Add(1)
	if a.failure != nil {
		if !a.failure.Retryable && !since.IsZero() && asked.Sub(since) > tenantNews && !d.lostSince(since) {
			d.wrong("backend %s is registered since %s, and a lookup fails: %s", t.name, since.Format("15:04:05.000"), a.raw)
		}
		return
	}
	var got wire.Answer
	if err := json.Unmarshal(a.raw, &got); err != nil {
		d.wrong("lookup: %v: %s", err, a.raw)
		return
	}
	if got.Status == wire.StatusStale {
		d.stale.Add(1)
		return
	}
	there := slices.ContainsFunc(got.Backends, func(b wire.Backend) bool { return b.Name == t.name })
	if !there && !since.IsZero() && asked.Sub(since) > tenantNews && !d.lostSince(since) {
		d.wrong("backend %s is registered since %s and renews its lease whenever it can, and a lookup at %s says surely that it is gone: %s",
			t.name, since.Format("15:04:05.000"), asked.Format("15:04:05.000"), a.raw)
	}
}
