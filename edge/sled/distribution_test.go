package sled

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/functions/join/quorum"
	"muster/internal/testing/property"
	"muster/runtime"
	"muster/wire"
)

var start = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// newTestDistribution returns a distribution of epoch 1 to n sleds, with sled 1 as coordinator and
// placeholder strings as keys.
func newTestDistribution(n int) *distribution {
	c := &quorum.Configuration{RackID: rack, Epoch: 1, Coordinator: board(1), Threshold: quorum.Threshold(n)}
	for _, b := range boards(n) {
		c.Members = append(c.Members, quorum.Member{Baseboard: b})
	}
	return newDistribution(c, "key of "+board(1).SerialNumber)
}

func identityOf(b wire.Baseboard) wire.Identity {
	return wire.Identity{Baseboard: b, ExchangeKey: "key of " + b.SerialNumber}
}

// formatSteps renders steps as text: "2?" probes sled 2, and "2:134" prepares it with the keys of
// sleds 1, 3 and 4.
func formatSteps(steps []step) string {
	var words []string
	for _, s := range steps {
		word := fmt.Sprint(sledNumber(s.member))
		if s.keysVersion == 0 {
			word += "?"
		} else {
			word += ":"
			for _, k := range s.keys {
				word += fmt.Sprint(sledNumber(k.Member))
			}
		}
		words = append(words, word)
	}
	return strings.Join(words, " ")
}

func sledNumber(b wire.Baseboard) int { return int(b.SerialNumber[7] - '0') }

func ackList(p *distribution) string {
	var out []string
	for _, b := range p.acks() {
		out = append(out, fmt.Sprint(sledNumber(b)))
	}
	return strings.Join(out, "")
}

func expect(t *testing.T, p *distribution, after time.Duration, want string) []step {
	t.Helper()
	steps := p.takeDueSteps(start.Add(after))
	if got := formatSteps(steps); got != want {
		t.Fatalf("after %v: %q, want %q", after, got, want)
	}
	return steps
}

func TestDistribution_AllMembersReply(t *testing.T) {
	p := newTestDistribution(3)
	expect(t, p, 0, "2? 3?")
	p.onIdentity(board(2), identityOf(board(2)))
	expect(t, p, 1, "") // the last probe is still in flight
	p.onIdentity(board(3), identityOf(board(3)))
	expect(t, p, 2, "1:123 2:123 3:123")
	for _, b := range boards(3) {
		if p.done() {
			t.Fatal("done too early")
		}
		p.onAck(b, p.keysVersion)
	}
	if !p.done() || ackList(p) != "123" || !p.nextRetry().IsZero() {
		t.Errorf("done %v, acks %s, next %v", p.done(), ackList(p), p.nextRetry())
	}
	expect(t, p, time.Hour, "")
}

// Only the unreachable member's ack is missing, which shows an operator which sled was mistyped.
func TestDistribution_OneMemberIsUnreachable(t *testing.T) {
	p := newTestDistribution(4)
	asked := expect(t, p, 0, "2? 3? 4?")
	p.onIdentity(board(2), identityOf(board(2)))
	p.onIdentity(board(3), identityOf(board(3)))
	if !p.onFailure(asked[2], runtime.ErrSilent, start) {
		t.Error("the first failure is not reported as new")
	}
	partial := expect(t, p, 0, "1:123 2:123 3:123")
	for _, s := range partial {
		p.onAck(s.member, s.keysVersion)
	}
	if ackList(p) != "123" || p.done() {
		t.Fatalf("acks %s, done %v", ackList(p), p.done())
	}
	// The member is probed again with backoff.
	var delays []time.Duration
	now := start
	for range 7 {
		next := p.nextRetry()
		delays = append(delays, next.Sub(now))
		now = next
		if p.onFailure(expect(t, p, now.Sub(start), "4?")[0], runtime.ErrSilent, now) {
			t.Error("a repeated failure is reported as new")
		}
	}
	ms := time.Millisecond
	if want := []time.Duration{250 * ms, 500 * ms, 1000 * ms, 2000 * ms, 4000 * ms, 5000 * ms, 5000 * ms}; !slices.Equal(delays, want) {
		t.Errorf("pauses %v, want %v", delays, want)
	}
	// The member replies. The others get its key before it gets its share.
	expect(t, p, time.Minute, "4?")
	p.onIdentity(board(4), identityOf(board(4)))
	all := expect(t, p, time.Minute, "1:1234 2:1234 3:1234")
	if ackList(p) != "" {
		t.Errorf("acks %s, although no member has all keys", ackList(p))
	}
	for _, s := range all {
		expect(t, p, time.Minute, "")
		p.onAck(s.member, s.keysVersion)
	}
	p.onAck(expect(t, p, time.Minute, "4:1234")[0].member, p.keysVersion)
	if !p.done() || ackList(p) != "1234" {
		t.Errorf("done %v, acks %s", p.done(), ackList(p))
	}
}

func TestDistribution_AcceptsLateReplies(t *testing.T) {
	p := newTestDistribution(3)
	p.takeDueSteps(start)
	p.onIdentity(board(2), identityOf(board(2)))
	p.onIdentity(board(3), identityOf(board(3)))
	first := expect(t, p, 0, "1:123 2:123 3:123")
	expect(t, p, 1999*time.Millisecond, "")
	again := expect(t, p, 2*time.Second, "1:123 2:123 3:123") // no member has replied
	for _, s := range first {
		p.onAck(s.member, s.keysVersion)
	}
	if !p.done() {
		t.Error("late acks do not count")
	}
	if p.onFailure(again[1], runtime.ErrSilent, start) || !p.done() {
		t.Error("an obsolete failure counts")
	}
}

func TestDistribution_WipedMemberIsPreparedLast(t *testing.T) {
	p := newTestDistribution(3)
	p.takeDueSteps(start)
	p.onIdentity(board(2), identityOf(board(2)))
	p.onIdentity(board(3), identityOf(board(3)))
	steps := expect(t, p, 0, "1:123 2:123 3:123")
	p.onAck(board(1), p.keysVersion)
	p.onAck(board(2), p.keysVersion)
	// Sled 3 was wiped before its share arrived, and cannot decrypt it. A probe finds its new key.
	p.onFailure(steps[2], wire.Errorf(wire.ShareMismatch, "cannot decrypt"), start)
	expect(t, p, 0, "")
	expect(t, p, 250*time.Millisecond, "3?")
	p.onIdentity(board(3), wire.Identity{Baseboard: board(3), ExchangeKey: "another"})
	steps = expect(t, p, time.Second, "1:123 2:123")
	if steps[0].keys[2].Key != "another" {
		t.Error("the others get the old key")
	}
	p.onAck(board(1), p.keysVersion)
	p.onAck(board(2), p.keysVersion)
	expect(t, p, time.Second, "3:123")
	p.onAck(board(3), p.keysVersion)
	if !p.done() {
		t.Error("not done")
	}
	// Later it is wiped again, and the control plane requests a recheck.
	p.recheckAll()
	expect(t, p, time.Minute, "1? 2? 3?")
	for _, b := range boards(2) {
		p.onIdentity(b, wire.Identity{Baseboard: b, ExchangeKey: p.keys[b], RackID: ptr(rack), PreparedEpoch: ptr(uint64(1))})
	}
	expect(t, p, time.Minute, "")
	p.onIdentity(board(3), wire.Identity{Baseboard: board(3), ExchangeKey: "a third"})
	for _, s := range expect(t, p, time.Minute, "1:123 2:123") { // the others need its new key before it gets its share
		p.onAck(s.member, s.keysVersion)
	}
	expect(t, p, time.Minute, "3:123")
}

func TestDistribution_BacksOffAfterRejections(t *testing.T) {
	p := newTestDistribution(3)
	p.takeDueSteps(start)
	p.onIdentity(board(2), identityOf(board(2)))
	p.onIdentity(board(3), identityOf(board(3)))
	steps := p.takeDueSteps(start)
	now, newErrors := start, 0
	for range 4 { // sled 2 belongs to another rack: it replies to probes, and rejects prepares
		if p.onFailure(steps[1], wire.Errorf(wire.WrongRack, "not ours"), now) {
			newErrors++
		}
		now = p.peers[board(2)].retryAt
		p.takeDueSteps(now)
		p.onIdentity(board(2), identityOf(board(2)))
		steps = p.takeDueSteps(now)
		steps = append(steps[:0:0], step{}, steps[slices.IndexFunc(steps, func(s step) bool { return s.member == board(2) })])
	}
	if newErrors != 1 || now.Sub(start) != 3750*time.Millisecond {
		t.Errorf("%d new errors, four delays of %v in total", newErrors, now.Sub(start))
	}
}

func TestDistribution_EndsWhenSuperseded(t *testing.T) {
	p := newTestDistribution(3)
	p.takeDueSteps(start)
	p.onIdentity(board(2), identityOf(board(2)))
	p.onIdentity(board(3), identityOf(board(3)))
	steps := p.takeDueSteps(start)
	p.onFailure(steps[2], fmt.Errorf("ask: %w", errStaleEpoch(7)), start)
	if !p.superseded || !p.nextRetry().IsZero() {
		t.Error("the distribution continues after StaleEpoch")
	}
	expect(t, p, time.Hour, "")
	p = newTestDistribution(3)
	id := identityOf(board(2))
	id.RackID, id.PreparedEpoch = ptr("another-rack"), ptr(uint64(2))
	if p.onIdentity(board(2), id); p.superseded {
		t.Error("another rack's epochs supersede this one")
	}
	id.RackID = ptr(rack)
	if p.onIdentity(board(2), id); !p.superseded {
		t.Error("the distribution continues although a member has a newer epoch")
	}
}

// fakeMember simulates a member that executes the steps of a distribution.
type fakeMember struct {
	key      string
	hasShare bool
	keys     map[wire.Baseboard]string
	dead     bool
	wipes    int
}

func (m *fakeMember) executeStep(s step) (wire.Identity, error) {
	switch {
	case m.dead:
		return wire.Identity{}, runtime.ErrSilent
	case s.keysVersion == 0:
		id := wire.Identity{Baseboard: s.member, ExchangeKey: m.key}
		if m.hasShare {
			id.RackID, id.PreparedEpoch = ptr(rack), ptr(uint64(1))
		}
		return id, nil
	}
	for _, k := range s.keys {
		if k.Member == s.member && k.Key != m.key {
			return wire.Identity{}, errors.New("cannot decrypt")
		}
		m.keys[k.Member] = k.Key
	}
	m.hasShare = true
	return wire.Identity{}, nil
}

// With any lost, late or rejected requests and wiped members: once every member has acked, all hold
// all keys, unless one was wiped; and once all members reply, all ack.
func TestDistribution_Property(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		n := rapid.IntRange(3, 6).Draw(t, "members")
		p := newTestDistribution(n)
		sims := map[wire.Baseboard]*fakeMember{}
		for i, b := range boards(n) {
			sims[b] = &fakeMember{key: "key of " + b.SerialNumber, keys: map[wire.Baseboard]string{}, dead: i > 0 && rapid.Bool().Draw(t, "dead")}
		}
		type late struct {
			step
			id  wire.Identity
			err error
		}
		var inFlight []late // replies that have not been delivered
		shown := map[wire.Baseboard]bool{}
		now, wiped := start, false
		take := func(l late) {
			switch {
			case l.err != nil:
				p.onFailure(l.step, l.err, now)
			case l.keysVersion == 0:
				p.onIdentity(l.member, l.id)
			default:
				p.onAck(l.member, l.keysVersion)
			}
			for _, b := range p.acks() {
				shown[b] = true
			}
			if len(shown) == n && !wiped {
				for _, b := range boards(n) {
					if m := sims[b]; !m.hasShare || len(m.keys) != n {
						t.Fatalf("all have acked, and %v holds %v of %d keys", b, len(m.keys), n)
					}
				}
			}
		}
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			for _, s := range p.takeDueSteps(now) {
				if rapid.IntRange(0, 9).Draw(t, "lost") > 0 {
					id, err := sims[s.member].executeStep(s)
					inFlight = append(inFlight, late{s, id, err})
				}
			}
			switch rapid.IntRange(0, 9).Draw(t, "event") {
			case 0:
				m := sims[rapid.SampledFrom(boards(n)[1:]).Draw(t, "who")]
				m.dead = !m.dead
			case 1:
				if rapid.Bool().Draw(t, "wipe") {
					m := sims[rapid.SampledFrom(boards(n)[1:]).Draw(t, "who")]
					m.wipes++
					wiped = true
					*m = fakeMember{key: fmt.Sprintf("%s+%d", m.key, m.wipes), keys: map[wire.Baseboard]string{}, wipes: m.wipes}
				}
			case 2:
				p.recheckAll()
			case 3, 4:
				now = now.Add(time.Duration(rapid.IntRange(1, 6000).Draw(t, "ms")) * time.Millisecond)
			default:
				if len(inFlight) > 0 {
					i := rapid.IntRange(0, len(inFlight)-1).Draw(t, "which")
					l := inFlight[i]
					inFlight = slices.Delete(inFlight, i, i+1)
					take(l)
				}
			}
		}
		// From here on, every member replies.
		for _, m := range sims {
			m.dead = false
		}
		for _, l := range inFlight {
			take(l)
		}
		p.recheckAll()
		for i := 0; ; i++ {
			steps := p.takeDueSteps(now)
			next := p.nextRetry()
			if len(steps) == 0 && next.IsZero() {
				break
			}
			if i > 50 {
				t.Fatalf("the distribution does not finish: acks %v", p.acks())
			}
			for _, s := range steps {
				id, err := sims[s.member].executeStep(s)
				take(late{s, id, err})
			}
			if next.After(now) {
				now = next
			}
		}
		if !p.done() {
			t.Fatalf("not done: acks %v", p.acks())
		}
		for _, b := range boards(n) {
			if m := sims[b]; !m.hasShare || !maps.Equal(m.keys, p.keys) {
				t.Fatalf("done, and %v holds keys %v, not %v", b, m.keys, p.keys)
			}
		}
	})
}
