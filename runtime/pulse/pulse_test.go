package pulse

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	_ "muster/internal/fixedseed"
)

// line is a process, its server and what is on its way between them, in steps of 10 ms.
type line struct {
	now      time.Duration
	b        beats
	next     time.Duration // tick of the process
	outbound []packet      // what the server has to read
	inbound  []packet      // what the process has to read, in order
}

type packet struct {
	sent time.Duration
	ping bool
	read time.Duration // the server reads its sockets in any order, and takes a moment when it goes on
}

const instant = 10 * time.Millisecond

// run lets a step go by and returns the messages that the process handles in it. Each comes with when it seems to be sent.
func (l *line) run(process, server bool, moment time.Duration) (handled map[time.Duration]time.Duration) {
	l.now += instant
	l.outbound = append(l.outbound, packet{sent: l.now, read: l.now + moment})
	if server {
		var left []packet
		for _, p := range l.outbound {
			if p.read > l.now {
				left = append(left, p)
			} else {
				l.inbound = append(l.inbound, p)
			}
		}
		l.outbound = left
	} else { // they are read some time after it goes on
		for i := range l.outbound {
			if p := &l.outbound[i]; !p.ping {
				p.read = l.now + instant + moment
			}
		}
	}
	if !process {
		return nil
	}
	handled = map[time.Duration]time.Duration{}
	for _, p := range l.inbound {
		if p.ping {
			l.b.pong(l.now, true)
			continue
		}
		handled[p.sent] = l.now
		if age := l.now - l.b.oldest; age > pulseLate {
			handled[p.sent] = l.b.oldest
		}
	}
	l.inbound = nil
	if l.now >= l.next { // as late as can be: what came is handled before the process has looked at its clock
		l.next = l.now + pulseEvery
		if l.b.tick(l.now, true) {
			l.outbound = append(l.outbound, packet{sent: l.now, ping: true, read: l.now})
		}
	}
	return handled
}

// Whatever stands still, and for how long: nothing counts as much newer than it is; and what comes while nothing stands still counts
// as new.
func TestPulse_WhatIsOldCountsAsOld(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		l := &line{b: newBeats(0)}
		calm := time.Duration(0)
		for i := range 8 {
			length := instant * time.Duration(rapid.IntRange(1, 500).Draw(t, "length"))
			which := rapid.SampledFrom([]string{"process stopped", "server stopped", "both stopped"}).Draw(t, "spell")
			if i%2 == 0 {
				which, length = "runs", length+time.Second
			}
			moment := instant * time.Duration(rapid.IntRange(0, 9).Draw(t, "moment"))
			process, server := which == "runs" || which == "server stopped", which == "runs" || which == "process stopped"
			for end := l.now + length; l.now < end; {
				for sent, seems := range l.run(process, server, moment) {
					if seems > sent+pingEvery+2*pulseLate {
						t.Fatalf("at %v a message of %v counts as of %v", l.now, sent, seems)
					}
					if l.now-calm > pingEvery+3*pulseLate && calm != 0 && seems != l.now {
						t.Fatalf("at %v, calm since %v, a message of %v counts as of %v", l.now, calm, sent, seems)
					}
				}
				if !process || !server {
					calm = l.now
				}
			}
		}
	})
}

// A process that was stopped, however short of what its server would notice, is noticed by itself.
func TestPulse_AStoppedProcessNeedsNoPingToNotice(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		l := &line{b: newBeats(0)}
		spell := func(name string, process bool, most int) {
			for range rapid.IntRange(1, most).Draw(t, name) {
				for sent, seems := range l.run(process, true, 0) {
					if l.now-sent > pulseLate+pulseEvery && seems > sent {
						t.Fatalf("at %v a message of %v counts as of %v", l.now, sent, seems)
					}
				}
			}
		}
		for range 5 {
			spell("runs", true, 300)
			spell("stopped", false, 200)
		}
		spell("runs", true, 20)
	})
}

// A server that is slow for long, as on a busy machine, makes requests a little older and not ever older.
func TestPulse_ASlowServerIsNoDeadOne(t *testing.T) {
	b, now := newBeats(0), time.Duration(0)
	var pinged time.Duration
	for ; now < time.Minute; now += pulseEvery {
		if pinged != 0 && now-pinged >= 800*time.Millisecond {
			b.pong(now, true)
			pinged = 0
		}
		if b.tick(now, true) {
			pinged = now
		}
		if age := now - b.oldest; age > 3*time.Second {
			t.Fatalf("at %v all requests are taken for %v old", now, age)
		}
	}
}

func TestPulse_ALostConnectionKeepsNothingOld(t *testing.T) {
	b := newBeats(0)
	now := time.Duration(0)
	for ; now < 10*time.Second; now += pulseEvery {
		b.tick(now, now < time.Second)
	}
	if b.pong(now, false); now-b.oldest > pulseLate {
		t.Errorf("with the next connection everything seems %v old", now-b.oldest)
	}
}

// The clock that stands still while the machine does is not the one that ages are taken from.
func TestUptime_CountsTheTimeSuspended(t *testing.T) {
	total, asked := time.Hour, 0 // before the process began
	s := newSuspension(func() time.Duration { asked++; return total })
	now := time.Now()
	if got := s.at(now); got != 0 {
		t.Errorf("suspended for %v before it ever was", got)
	}
	for range 1000 {
		s.at(now)
	}
	if asked > 2 {
		t.Errorf("the kernel was asked %d times", asked)
	}
	total += 3 * time.Minute
	s.drift.Add(-int64(3 * time.Minute)) // the clock on the wall has gone on
	if got := s.at(now); got != 3*time.Minute {
		t.Errorf("after three minutes it says %v", got)
	}
}
