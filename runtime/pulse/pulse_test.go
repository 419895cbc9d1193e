package pulse

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/internal/testing/property"
)

// simulation models a process, its NATS server and the messages in flight, in steps of 10 ms.
type simulation struct {
	now      time.Duration
	detector detector
	nextTick time.Duration // when the process next calls tick
	outbound []packet      // waiting to be read by the server
	inbound  []packet      // waiting to be read by the process, in order
}

type packet struct {
	sent time.Duration
	ping bool
	read time.Duration // when the server reads it; a resumed server reads its sockets in any order
}

const simStep = 10 * time.Millisecond

// run simulates one step, in which a caller sends one message. process and server select which of
// the two are running. The result maps the real send time of each handled message to its estimated
// send time.
func (l *simulation) run(process, server bool, readDelay time.Duration) (handled map[time.Duration]time.Duration) {
	l.now += simStep
	l.outbound = append(l.outbound, packet{sent: l.now, read: l.now + readDelay})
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
	} else { // the server reads them some time after it resumes
		for i := range l.outbound {
			if p := &l.outbound[i]; !p.ping {
				p.read = l.now + simStep + readDelay
			}
		}
	}
	if !process {
		return nil
	}
	handled = map[time.Duration]time.Duration{}
	for _, p := range l.inbound {
		if p.ping {
			l.detector.pong(l.now, true)
			continue
		}
		handled[p.sent] = l.now
		if age := l.now - l.detector.oldest; age > stallThreshold {
			handled[p.sent] = l.detector.oldest
		}
	}
	l.inbound = nil
	if l.now >= l.nextTick { // worst case: messages are handled before the process checks its clock
		l.nextTick = l.now + tickInterval
		if l.detector.tick(l.now, true) {
			l.outbound = append(l.outbound, packet{sent: l.now, ping: true, read: l.now})
		}
	}
	return handled
}

// For any stalls of the process and the server, no message counts as much newer than it is, and
// messages that arrive outside a stall count as new.
func TestDetector_NeverUnderestimatesAge(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		l := &simulation{detector: newDetector(0)}
		healthySince := time.Duration(0)
		for i := range 8 {
			length := simStep * time.Duration(rapid.IntRange(1, 500).Draw(t, "length"))
			which := rapid.SampledFrom([]string{"process stopped", "server stopped", "both stopped"}).Draw(t, "runPhase")
			if i%2 == 0 {
				which, length = "runs", length+time.Second
			}
			moment := simStep * time.Duration(rapid.IntRange(0, 9).Draw(t, "moment"))
			process, server := which == "runs" || which == "server stopped", which == "runs" || which == "process stopped"
			for end := l.now + length; l.now < end; {
				for sent, estimated := range l.run(process, server, moment) {
					if estimated > sent+pingInterval+2*stallThreshold {
						t.Fatalf("at %v a message sent at %v counts as sent at %v", l.now, sent, estimated)
					}
					if l.now-healthySince > pingInterval+3*stallThreshold && healthySince != 0 && estimated != l.now {
						t.Fatalf("at %v, without a stall since %v, a message sent at %v counts as sent at %v", l.now, healthySince, sent, estimated)
					}
				}
				if !process || !server {
					healthySince = l.now
				}
			}
		}
	})
}

// A process detects its own stall, even one that is too short for its server to notice.
func TestDetector_DetectsProcessStallWithoutAPing(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		l := &simulation{detector: newDetector(0)}
		runPhase := func(name string, process bool, most int) {
			for range rapid.IntRange(1, most).Draw(t, name) {
				for sent, estimated := range l.run(process, true, 0) {
					if l.now-sent > stallThreshold+tickInterval && estimated > sent {
						t.Fatalf("at %v a message sent at %v counts as sent at %v", l.now, sent, estimated)
					}
				}
			}
		}
		for range 5 {
			runPhase("runs", true, 300)
			runPhase("stopped", false, 200)
		}
		runPhase("runs", true, 20)
	})
}

// A persistently slow server, as on a busy machine, adds only a bounded amount to the age of requests.
func TestDetector_SlowServerAddsBoundedAge(t *testing.T) {
	b, now := newDetector(0), time.Duration(0)
	var pinged time.Duration
	for ; now < time.Minute; now += tickInterval {
		if pinged != 0 && now-pinged >= 800*time.Millisecond {
			b.pong(now, true)
			pinged = 0
		}
		if b.tick(now, true) {
			pinged = now
		}
		if age := now - b.oldest; age > 3*time.Second {
			t.Fatalf("at %v all requests count as %v old", now, age)
		}
	}
}

func TestDetector_DisconnectResetsAge(t *testing.T) {
	b := newDetector(0)
	now := time.Duration(0)
	for ; now < 10*time.Second; now += tickInterval {
		b.tick(now, now < time.Second)
	}
	if b.pong(now, false); now-b.oldest > stallThreshold {
		t.Errorf("after the reconnect, messages count as %v old", now-b.oldest)
	}
}

// Ages must not come from the monotonic clock alone, which pauses while the machine is suspended.
func TestUptime_CountsTheTimeSuspended(t *testing.T) {
	total, queries := time.Hour, 0 // before the process began
	s := newSuspendTracker(func() time.Duration { queries++; return total })
	now := time.Now()
	if got := s.at(now); got != 0 {
		t.Errorf("suspended for %v before the first suspension", got)
	}
	for range 1000 {
		s.at(now)
	}
	if queries > 2 {
		t.Errorf("the kernel was queried %d times", queries)
	}
	total += 3 * time.Minute
	s.drift.Add(-int64(3 * time.Minute)) // the wall clock has advanced
	if got := s.at(now); got != 3*time.Minute {
		t.Errorf("after a suspension of three minutes: %v", got)
	}
}
