package machine

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/internal/testing/property"
)

// A window gives each lease the same deadline before and after it is encoded as a probe.
func TestRenewalWindow_Deadline(t *testing.T) {
	second := time.Second
	for what, c := range map[string]struct {
		open        RenewalWindow
		stored, now float64
		ttl         time.Duration
		end         float64 // when the lease expires; -1 if it cannot expire yet
	}{
		"open all along":                       {RenewalWindow{lastProbe: at(9), openedAt: at(0)}, 5, 9, 3 * second, 8},
		"the last probe is 2 s old":            {RenewalWindow{lastProbe: at(7), openedAt: at(0)}, 5, 9, 3 * second, 8},
		"closed since the last probe":          {RenewalWindow{lastProbe: at(6), openedAt: at(0)}, 5, 9, 3 * second, -1},
		"no probe":                             {RenewalWindow{}, 5, 9, 3 * second, -1},
		"closed when 1 s was left":             {RenewalWindow{lastProbe: at(20), openedAt: at(20), closedAt: at(7)}, 5, 20, 3 * second, 24},
		"closed as it was stored":              {RenewalWindow{lastProbe: at(20), openedAt: at(20), closedAt: at(5)}, 5, 20, 3 * second, 26},
		"closed after the TTL had passed":      {RenewalWindow{lastProbe: at(20), openedAt: at(20), closedAt: at(9)}, 5, 20, 3 * second, 23},
		"closed since an unknown time":         {RenewalWindow{lastProbe: at(20), openedAt: at(20)}, 5, 20, 3 * second, 26},
		"renewed after the reopening":          {RenewalWindow{lastProbe: at(24), openedAt: at(20), closedAt: at(7)}, 20, 24, 3 * second, 23},
		"closed and open again within its ttl": {RenewalWindow{lastProbe: at(20), openedAt: at(15), closedAt: at(10)}, 5, 20, 60 * second, 65},
	} {
		l := leased("a", c.stored, c.ttl.Seconds())
		end := c.open.deadline(l, at(c.now))
		if never := end.After(at(c.now).Add(c.ttl - 1)); c.end < 0 && !never || c.end >= 0 && !end.Equal(at(c.end)) {
			t.Errorf("%s: expires at %v s", what, end.Sub(start).Seconds())
		}
		again, err := decodeProbe(c.open.encodeProbe(at(c.now), at(c.now)), at(c.now), at(c.now))
		if err != nil || !again.deadline(l, at(c.now)).Equal(end) {
			t.Errorf("%s: after decoding, expires at %v s, %v", what, again.deadline(l, at(c.now)).Sub(start).Seconds(), err)
		}
	}
	if o, err := decodeProbe([]byte(`[]`), at(1), at(1)); err == nil || !o.lastProbe.IsZero() {
		t.Errorf("a malformed probe was decoded as %+v", o)
	}
}

// A replica whose probe was rejected knows at once that the window is closed. Other replicas know
// it once the last probe is too old.
func TestRenewalWindow_RejectedProbeClosesIt(t *testing.T) {
	latest := RenewalWindow{lastProbe: at(10), openedAt: at(0)}
	for what, c := range map[string]struct {
		latest, own RenewalWindow
		refused     float64
		want        RenewalWindow
	}{
		"never refused":                 {latest, RenewalWindow{}, 0, latest},
		"refused before the last probe": {latest, RenewalWindow{}, 9, latest},
		"refused after the last probe":  {latest, RenewalWindow{}, 10.5, RenewalWindow{lastProbe: at(10), openedAt: at(11), closedAt: at(10)}},
		"there was no lease until now":  {RenewalWindow{}, idleWindow(at(10.9)), 0, idleWindow(at(10.9))},
		"the last probe is an hour old": {RenewalWindow{lastProbe: at(-3600), openedAt: at(-7200)}, idleWindow(at(10.9)), 0, idleWindow(at(10.9))},
		"the first probe was refused":   {RenewalWindow{}, idleWindow(at(10)), 10.5, RenewalWindow{lastProbe: at(10), openedAt: at(11), closedAt: at(10)}},
		"no observation yet":            {RenewalWindow{}, RenewalWindow{}, 0, RenewalWindow{openedAt: at(11)}},
	} {
		if got := c.latest.withLocal(c.own, at(c.refused), at(11)); got != c.want {
			t.Errorf("%s: %+v", what, got)
		}
	}
}

// Padding gives a probe the requested size, and does not change its meaning.
func TestRenewalWindow_PaddingPreservesTheProbe(t *testing.T) {
	latest := RenewalWindow{lastProbe: at(9), openedAt: at(0)}
	value := pad(latest.encodeProbe(at(9), at(9)), minProbeSize)
	if again, err := decodeProbe(value, at(9), at(9)); err != nil || again != latest || len(value) != minProbeSize {
		t.Errorf("%d bytes are read as %+v, %v", len(value), again, err)
	}
}

// serverState is the behaviour of the simulated NATS server.
type serverState int

const (
	accepting serverState = iota
	full                  // rejects probes and renewals, but accepts the smaller writes that end a lease
	stalled               // stores writes only after it resumes
)

// Under any outages and restarts of replicas, a lease expires only after it could have been renewed
// for a full TTL since it was stored, and it eventually expires.
func TestRenewalWindow_OnlyRenewableTimeCountsTowardsExpiry(t *testing.T) {
	const step = 100 * time.Millisecond
	property.Check(t, func(t *rapid.T) {
		type replica struct {
			RenewalWindow
			own     RenewalWindow
			refused time.Time
			up      bool
		}
		replicas := make([]replica, 2)
		ttl := time.Duration(rapid.IntRange(10, 100).Draw(t, "ttl")) * step
		var stored []byte // the latest stored probe
		var when, leaseStored time.Time
		var late []byte // a probe that a stalled server stores when it resumes
		l := leased("a", 0, ttl.Seconds())
		closed, quiet, last := time.Duration(0), time.Duration(0), at(0) // last is the latest time at which a renewal was possible
		state, left := accepting, 0
		renewed := at(float64(rapid.IntRange(0, 200).Draw(t, "renewed")) / 10) // or as soon as it can be
		observe := func(value []byte, now time.Time) {
			stored, when = value, now
			for i := range replicas {
				o, err := decodeProbe(stored, when, when)
				if err != nil {
					t.Fatal(err)
				}
				replicas[i].RenewalWindow = o
			}
		}
		pass := func(now time.Time, noticed bool) {
			if gap := now.Sub(last); noticed || gap > maxProbeGap {
				closed += gap
			}
			last = now
		}
		for now := at(0); ; now = now.Add(step) {
			if left--; left < 0 { // change the faults, until they end
				if now.After(at(60)) {
					state, left = accepting, 1e9
				} else {
					state, left = serverState(rapid.IntRange(int(accepting), int(stalled)).Draw(t, "server")), rapid.IntRange(1, 80).Draw(t, "steps")
				}
				for i := range replicas {
					up := left == 1e9 && i == 0 || left != 1e9 && rapid.Bool().Draw(t, "up")
					if up && !replicas[i].up { // the replica restarts from the stored probe
						replicas[i] = replica{own: RenewalWindow{lastProbe: now, openedAt: now}}
						if stored != nil {
							o, err := decodeProbe(stored, when, when)
							if err != nil {
								t.Fatal(err)
							}
							replicas[i].RenewalWindow, replicas[i].own = o, RenewalWindow{}
						}
					}
					replicas[i].up = up
				}
			}
			if state != stalled && late != nil {
				if state == accepting {
					observe(late, now)
					pass(now, false)
				}
				late = nil
			}
			served, noticed := false, false
			for i := range replicas {
				r := &replicas[i]
				if !r.up {
					continue
				}
				served = served || state == accepting
				if leaseStored.IsZero() { // without a lease, no probes are written
					if state != stalled {
						r.own = idleWindow(now)
					}
					continue
				}
				if now.Sub(r.lastProbe) < probeInterval && (now.Before(r.deadline(l, now)) || r.isExpired(l, now)) {
					continue
				}
				known := r.withLocal(r.own, r.refused, now)
				switch probe := known.encodeProbe(now, now); state {
				case accepting: // every running replica observes the probe
					noticed = noticed || r.refused.After(r.lastProbe)
					observe(probe, now)
					r.RenewalWindow = known
					r.lastProbe = now
				case full:
					r.refused = now
				case stalled:
					if late == nil {
						late = probe
					}
				}
			}
			quiet += step
			if !served {
				quiet = 0
			} else {
				pass(now, noticed)
			}
			if leaseStored.IsZero() && served && !now.Before(renewed) {
				leaseStored, closed, quiet = now, 0, 0
				l.Stored = now
				continue
			}
			for _, r := range replicas {
				if leaseStored.IsZero() || !r.up || state == stalled || !r.isExpired(l, now) {
					continue
				}
				if renewable := last.Sub(leaseStored) - closed; renewable < ttl {
					t.Fatalf("expired after %v of renewable time, with a TTL of %v", renewable, ttl)
				}
				return
			}
			if !leaseStored.IsZero() && quiet > 2*ttl+maxProbeGap {
				t.Fatalf("not expired after %v of uninterrupted renewable time, with a TTL of %v", quiet, ttl)
			}
		}
	})
}
