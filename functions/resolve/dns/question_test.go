package dns

import (
	"context"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	mdns "github.com/miekg/dns"
)

func TestRateLimitDelay(t *testing.T) {
	t.Parallel()
	now := time.Unix(1000, 0)
	for _, tc := range []struct {
		ago, want time.Duration
	}{
		{0, queryInterval}, {100 * time.Millisecond, time.Second}, {queryInterval, 0}, {time.Hour, 0},
		{-time.Hour, queryInterval}, // the clock was set back
	} {
		if got := rateLimitDelay(now.Add(-tc.ago), now); got != tc.want {
			t.Errorf("delay, sent %v ago: got %v, want %v", tc.ago, got, tc.want)
		}
	}
	if got := rateLimitDelay(time.Time{}, now); got != 0 {
		t.Errorf("delay without an earlier query: got %v, want 0", got)
	}
}

// Each Ask rereads resolv.conf, so that a change needs no restart.
func TestSystemServers(t *testing.T) {
	t.Parallel()
	conf := filepath.Join(t.TempDir(), "resolv.conf")
	for text, want := range map[string]string{
		"search x\nnameserver 192.0.2.1\nnameserver ::1\noptions timeout:1\n":                      "192.0.2.1:53 [::1]:53",
		"nameserver ns.x\nnameserver fe80::1%eth0\n":                                               "[fe80::1%eth0]:53",
		"nameserver 192.0.2.1\nnameserver 192.0.2.2\nnameserver 192.0.2.3\nnameserver 192.0.2.4\n": "192.0.2.1:53 192.0.2.2:53 192.0.2.3:53",
		"": "",
	} {
		if err := os.WriteFile(conf, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(readResolvConf(conf).servers, " "); got != want {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

func TestFailoverIsRateLimitedAndRemembered(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newFake(func(server, _ string, query *mdns.Msg) *mdns.Msg {
			if server == "one" {
				return fail(query, mdns.RcodeServerFailure)
			}
			return sharedTargetZone(query)
		})
		start := time.Now()
		servers := []string{"one", "two"}
		if r := c.Ask(t.Context(), "a.x", servers); r.Outcome != Answer {
			t.Fatalf("first: %+v", r)
		}
		time.Sleep(5 * time.Second)
		if r := c.Ask(t.Context(), "a.x", servers); r.Outcome != Answer {
			t.Fatalf("second: %+v", r)
		}
		if got, want := f.queryLog(start, mdns.TypeSRV), "one udp 0, two udp 1100, two udp 6102"; got != want {
			t.Errorf("asked %s, want %s", got, want)
		}
		if got := f.queryLog(start, mdns.TypeA); strings.Contains(got, "one") {
			t.Errorf("addresses were queried from the server that had just failed: %s", got)
		}
	})
}

func TestTCPFallbackIsRateLimitedAndRemembered(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newFake(func(_, network string, query *mdns.Msg) *mdns.Msg {
			m := sharedTargetZone(query)
			if m.Truncated = network == "udp" && query.Question[0].Qtype == mdns.TypeSRV; m.Truncated {
				m.Answer = nil
			}
			return m
		})
		start := time.Now()
		for range 2 {
			if r := c.Ask(t.Context(), "a.x", []string{"one"}); r.Outcome != Answer {
				t.Fatalf("%+v", r)
			}
			time.Sleep(3 * time.Second)
		}
		if got, want := f.queryLog(start, mdns.TypeSRV), "one udp 0, one tcp 1100, one tcp 4102"; got != want {
			t.Errorf("asked %s, want %s", got, want)
		}
	})
}

func TestEDNSFallbackIsRateLimitedAndRemembered(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newFake(func(_, _ string, query *mdns.Msg) *mdns.Msg {
			if query.IsEdns0() != nil && query.Question[0].Qtype == mdns.TypeSRV {
				return fail(query, mdns.RcodeFormatError)
			}
			return sharedTargetZone(query)
		})
		start := time.Now()
		for range 2 {
			if r := c.Ask(t.Context(), "a.x", []string{"one"}); r.Outcome != Answer {
				t.Fatalf("%+v", r)
			}
			time.Sleep(3 * time.Second)
		}
		if got, want := f.queryLog(start, mdns.TypeSRV), "one udp 0, one udp 1100, one udp 4102"; got != want {
			t.Errorf("asked %s, want %s", got, want)
		}
	})
}

func TestTCPFailureRevertsToUDP(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		long := true
		c, f := newFake(func(_, network string, query *mdns.Msg) *mdns.Msg {
			m := sharedTargetZone(query)
			if long && network == "tcp" {
				return fail(query, mdns.RcodeRefused)
			}
			m.Truncated = long
			return m
		})
		start := time.Now()
		if r := c.Ask(t.Context(), "a.x", []string{"one"}); r.Outcome != Failure || r.Reason != "REFUSED from one" {
			t.Fatalf("%+v", r)
		}
		long = false
		if r := c.Ask(t.Context(), "a.x", []string{"one"}); r.Outcome != Answer {
			t.Fatalf("%+v", r)
		}
		if got, want := f.queryLog(start, mdns.TypeSRV), "one udp 0, one tcp 1100, one udp 2200"; got != want {
			t.Errorf("asked %s, want %s", got, want)
		}
	})
}

func TestTimeoutOfTheOnlyServerIsRetriedOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		lost := true
		c, f := newFake(func(_, _ string, query *mdns.Msg) *mdns.Msg {
			if lost {
				lost = false
				return nil
			}
			return sharedTargetZone(query)
		})
		start := time.Now()
		if r := c.Ask(t.Context(), "a.x", []string{"one"}); r.Outcome != Answer {
			t.Fatalf("%+v", r)
		}
		if got, want := f.queryLog(start, mdns.TypeSRV), "one udp 0, one udp 1100"; got != want {
			t.Errorf("asked %s, want %s", got, want)
		}
		if took := time.Since(start); took > 1500*time.Millisecond {
			t.Errorf("it took %v: the last answer is stale before the next comes", took)
		}
	})
}

func TestServicesShareTheAnswersOfTheirTarget(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newFake(func(_, _ string, query *mdns.Msg) *mdns.Msg { return sharedTargetZone(query) })
		start := time.Now()
		var wait sync.WaitGroup
		for i := range 20 {
			wait.Go(func() {
				if r := c.Ask(t.Context(), []string{"a.x", "b.x"}[i%2], []string{"one"}); r.Outcome != Answer {
					t.Errorf("%+v", r)
				}
			})
		}
		wait.Wait()
		if took := time.Since(start); took > 100*time.Millisecond {
			t.Errorf("it took %v", took)
		}
		if got, want := f.queryLog(start, mdns.TypeSRV), "one udp 0, one udp 0"; got != want {
			t.Errorf("SRV asked %s, want %s", got, want)
		}
		if got, want := f.queryLog(start, mdns.TypeA), "one udp 1"; got != want {
			t.Errorf("A asked %s, want %s", got, want)
		}
	})
}

func TestNegativeSRVReplyIsNotCached(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newFake(func(_, _ string, query *mdns.Msg) *mdns.Msg { return fail(query, mdns.RcodeNameError) })
		start := time.Now()
		first := c.Ask(t.Context(), "a.x", []string{"one"})
		second := c.Ask(t.Context(), "a.x", []string{"one"})
		if first.Outcome != Absent || second.Outcome != Absent {
			t.Fatalf("%+v, %+v", first, second)
		}
		if !second.At.After(first.At) {
			t.Error("one negative reply was returned twice")
		}
		if got, want := f.queryLog(start, mdns.TypeSRV), "one udp 0, one udp 1100"; got != want {
			t.Errorf("asked %s, want %s", got, want)
		}
	})
}

func TestUnresolvedTargetDoesNotDelayTheOthers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := newFake(func(_, _ string, query *mdns.Msg) *mdns.Msg {
			if query.Question[0].Name == "dead.x." {
				return nil
			}
			return zone(query, "a.x. 1 IN SRV 0 0 80 t.x.", "a.x. 1 IN SRV 0 0 80 dead.x.", "t.x. 3 IN A 192.0.2.1")
		})
		// The list becomes stale 2 s after its TTL of 1 s. For a minute, each answer must arrive
		// before then.
		fresh, slow := time.Time{}, 0
		for start := time.Now(); time.Since(start) < time.Minute; {
			r := c.Ask(t.Context(), "a.x", []string{"one"})
			if r.Outcome != Partial || len(r.Targets) != 1 || r.TTL != time.Second || r.Reason != "dead.x: no answer from one in 1s" {
				t.Fatalf("%+v", r)
			}
			if late := time.Since(fresh); !fresh.IsZero() && late > 0 {
				t.Errorf("the answer came %v too late", late)
			}
			if r.Took > time.Second {
				slow++
			}
			fresh = r.At.Add(r.TTL + 2*time.Second)
			time.Sleep(Next(r, 100, 0.999))
		}
		if slow < 5 {
			t.Errorf("the dead target was queried %d times in a minute", slow)
		}
	})
}

func TestCanceledCallerDoesNotFailOthers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		first := true
		c, _ := newFake(func(_, _ string, query *mdns.Msg) *mdns.Msg {
			if first {
				first = false
				return nil
			}
			return sharedTargetZone(query)
		})
		impatient, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		var wait sync.WaitGroup
		wait.Go(func() {
			if r := c.Ask(impatient, "a.x", []string{"one"}); r.Outcome != Failure || r.Reason == "" {
				t.Errorf("impatient: %+v", r)
			}
		})
		time.Sleep(50 * time.Millisecond)
		if r := c.Ask(t.Context(), "a.x", []string{"one"}); r.Outcome != Answer {
			t.Errorf("patient: %+v", r)
		}
		wait.Wait()
		done, stop := context.WithCancel(t.Context())
		stop()
		if r := c.Ask(done, "b.x", []string{"one"}); r.Outcome != Failure || r.Reason == "" {
			t.Errorf("after the cancellation: %+v", r)
		}
	})
}

// For any behaviour of callers and servers, no question is sent twice within a second.
func TestNoQuestionGoesOutTwiceWithinASecond(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		random := rand.New(rand.NewPCG(1, 2))
		var mu sync.Mutex
		dice := func(n int) int {
			mu.Lock()
			defer mu.Unlock()
			return random.IntN(n)
		}
		c, f := newFake(func(_, network string, query *mdns.Msg) *mdns.Msg {
			if query.IsEdns0() != nil && dice(8) == 0 {
				return fail(query, mdns.RcodeNotImplemented)
			}
			switch dice(8) {
			case 0:
				return nil
			case 1:
				return fail(query, mdns.RcodeServerFailure)
			case 2:
				return fail(query, mdns.RcodeNameError)
			case 3:
				time.Sleep(time.Duration(dice(900)) * time.Millisecond)
			case 4:
				m := sharedTargetZone(query)
				m.Truncated = network == "udp"
				return m
			}
			return zone(query, "a.x. 0 IN SRV 0 0 80 t.x.", "b.x. 0 IN SRV 0 0 80 t.x.", "t.x. 0 IN A 192.0.2.1")
		})
		outcomes := map[Outcome]int{}
		var wait sync.WaitGroup
		for range 12 {
			wait.Go(func() {
				for range 60 {
					servers := []string{"one", "two", "three"}[dice(3):]
					ctx, cancel := context.WithTimeout(t.Context(), time.Duration(1+dice(4000))*time.Millisecond)
					r := c.Ask(ctx, []string{"a.x", "b.x", "B.X."}[dice(3)], servers)
					cancel()
					mu.Lock()
					outcomes[r.Outcome]++
					mu.Unlock()
					time.Sleep(time.Duration(dice(500)) * time.Millisecond)
				}
			})
		}
		wait.Wait()
		last := map[key]time.Time{}
		for _, s := range f.queries {
			if before, ok := last[s.key]; ok && s.at.Sub(before) < time.Second {
				t.Errorf("%v was sent again after %v", s.key, s.at.Sub(before))
			}
			last[s.key] = s.at
		}
		if len(f.queries) < 50 || outcomes[Answer] == 0 || outcomes[Partial] == 0 || outcomes[Absent] == 0 || outcomes[Failure] == 0 {
			t.Errorf("too little coverage: %d queries, %v", len(f.queries), outcomes)
		}
		time.Sleep(5 * time.Minute)
		c.release(c.acquire(key{"other.", mdns.TypeSRV}, time.Now()))
		if len(c.questions) != 1 {
			t.Errorf("%d questions were never swept", len(c.questions))
		}
	})
}
