package machine

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

// What is stored of when leases were open means the same to whoever reads it later.
func TestOpen(t *testing.T) {
	second := time.Second
	for what, c := range map[string]struct {
		open        RenewalWindow
		stored, now float64
		ttl         time.Duration
		end         float64 // from when on the lease is over; -1: not for now
	}{
		"open all along":                       {RenewalWindow{lastProbe: at(9), openedAt: at(0)}, 5, 9, 3 * second, 8},
		"the last word is some time ago":       {RenewalWindow{lastProbe: at(7), openedAt: at(0)}, 5, 9, 3 * second, 8},
		"closed since the last word":           {RenewalWindow{lastProbe: at(6), openedAt: at(0)}, 5, 9, 3 * second, -1},
		"never heard of":                       {RenewalWindow{}, 5, 9, 3 * second, -1},
		"closed when 1 s was left":             {RenewalWindow{lastProbe: at(20), openedAt: at(20), closedAt: at(7)}, 5, 20, 3 * second, 24},
		"closed as it was stored":              {RenewalWindow{lastProbe: at(20), openedAt: at(20), closedAt: at(5)}, 5, 20, 3 * second, 26},
		"closed when it was over, not ended":   {RenewalWindow{lastProbe: at(20), openedAt: at(20), closedAt: at(9)}, 5, 20, 3 * second, 23},
		"closed, nobody knows since when":      {RenewalWindow{lastProbe: at(20), openedAt: at(20)}, 5, 20, 3 * second, 26},
		"renewed since they are open again":    {RenewalWindow{lastProbe: at(24), openedAt: at(20), closedAt: at(7)}, 20, 24, 3 * second, 23},
		"closed and open again within its ttl": {RenewalWindow{lastProbe: at(20), openedAt: at(15), closedAt: at(10)}, 5, 20, 60 * second, 65},
	} {
		l := leased("a", c.stored, c.ttl.Seconds())
		end := c.open.deadline(l, at(c.now))
		if never := end.After(at(c.now).Add(c.ttl - 1)); c.end < 0 && !never || c.end >= 0 && !end.Equal(at(c.end)) {
			t.Errorf("%s: over at %v s", what, end.Sub(start).Seconds())
		}
		again, err := decodeProbe(c.open.encodeProbe(at(c.now), at(c.now)), at(c.now), at(c.now))
		if err != nil || !again.deadline(l, at(c.now)).Equal(end) {
			t.Errorf("%s: who reads it has it over at %v s, %v", what, again.deadline(l, at(c.now)).Sub(start).Seconds(), err)
		}
	}
	if o, err := decodeProbe([]byte(`[]`), at(1), at(1)); err == nil || !o.lastProbe.IsZero() {
		t.Errorf("what cannot be read is read as %+v", o)
	}
}

// Who was refused a word knows at once that leases are closed; who was not, when the last word is too old.
func TestOpen_WhoWasRefusedAWordKnowsThatLeasesAreClosed(t *testing.T) {
	told := RenewalWindow{lastProbe: at(10), openedAt: at(0)}
	for what, c := range map[string]struct {
		told, own RenewalWindow
		refused   float64
		want      RenewalWindow
	}{
		"never refused":                  {told, RenewalWindow{}, 0, told},
		"refused before the last word":   {told, RenewalWindow{}, 9, told},
		"refused after the last word":    {told, RenewalWindow{}, 10.5, RenewalWindow{lastProbe: at(10), openedAt: at(11), closedAt: at(10)}},
		"there was no lease until now":   {RenewalWindow{}, idleWindow(at(10.9)), 0, idleWindow(at(10.9))},
		"the last word is an hour ago":   {RenewalWindow{lastProbe: at(-3600), openedAt: at(-7200)}, idleWindow(at(10.9)), 0, idleWindow(at(10.9))},
		"refused the first of all words": {RenewalWindow{}, idleWindow(at(10)), 10.5, RenewalWindow{lastProbe: at(10), openedAt: at(11), closedAt: at(10)}},
		"nobody has seen anything yet":   {RenewalWindow{}, RenewalWindow{}, 0, RenewalWindow{openedAt: at(11)}},
	} {
		if got := c.told.withLocal(c.own, at(c.refused), at(11)); got != c.want {
			t.Errorf("%s: %+v", what, got)
		}
	}
}

// A word is as large as it is to be, and means the same.
func TestOpen_AWordOfAnySizeMeansTheSame(t *testing.T) {
	told := RenewalWindow{lastProbe: at(9), openedAt: at(0)}
	value := pad(told.encodeProbe(at(9), at(9)), minProbeSize)
	if again, err := decodeProbe(value, at(9), at(9)); err != nil || again != told || len(value) != minProbeSize {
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

// However often leases are closed, and in whichever way, whichever replicas are there, and whoever starts anew from what is stored: a
// lease is over only once it could have been renewed for its ttl since it was stored, and it is over some time.
func TestOpen_LeasesAreOverByTimeInWhichTheyCouldBeRenewed(t *testing.T) {
	const step = 100 * time.Millisecond
	rapid.Check(t, func(t *rapid.T) {
		type replica struct {
			RenewalWindow
			own     RenewalWindow
			refused time.Time
			up      bool
		}
		replicas := make([]replica, 2)
		ttl := time.Duration(rapid.IntRange(10, 100).Draw(t, "ttl")) * step
		var stored []byte // and when, by the server
		var when, leaseStored time.Time
		var late []byte // sent to a server that stands still, which takes it when it goes on
		l := leased("a", 0, ttl.Seconds())
		closed, quiet, last := time.Duration(0), time.Duration(0), at(0) // last is when anybody could renew
		state, left := accepting, 0
		renewed := at(float64(rapid.IntRange(0, 200).Draw(t, "renewed")) / 10) // or as soon as it can be
		hear := func(value []byte, now time.Time) {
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
			if left--; left < 0 { // something changes, until all stays well
				if now.After(at(60)) {
					state, left = accepting, 1e9
				} else {
					state, left = serverState(rapid.IntRange(int(accepting), int(stalled)).Draw(t, "server")), rapid.IntRange(1, 80).Draw(t, "steps")
				}
				for i := range replicas {
					up := left == 1e9 && i == 0 || left != 1e9 && rapid.Bool().Draw(t, "up")
					if up && !replicas[i].up { // it starts anew, from what is stored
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
					hear(late, now)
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
				if leaseStored.IsZero() { // nobody says anything
					if state != stalled {
						r.own = idleWindow(now)
					}
					continue
				}
				if now.Sub(r.lastProbe) < probeInterval && (now.Before(r.deadline(l, now)) || r.isExpired(l, now)) {
					continue
				}
				known := r.withLocal(r.own, r.refused, now)
				switch word := known.encodeProbe(now, now); state {
				case accepting: // and all that are up hear of it
					noticed = noticed || r.refused.After(r.lastProbe)
					hear(word, now)
					r.RenewalWindow = known
					r.lastProbe = now
				case full:
					r.refused = now
				case stalled:
					if late == nil {
						late = word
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
					t.Fatalf("over after %v in which it could be renewed, of %v", renewable, ttl)
				}
				return
			}
			if !leaseStored.IsZero() && quiet > 2*ttl+maxProbeGap {
				t.Fatalf("not over after %v in which it could be renewed without a gap, of %v", quiet, ttl)
			}
		}
	})
}
