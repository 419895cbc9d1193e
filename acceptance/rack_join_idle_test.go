package acceptance

import (
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/functions/join"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// idleTime is longer than the interval of any periodic traffic. Sleds announce themselves every 10
// s.
const idleTime = 11 * time.Second

// Joined racks cause no traffic except their sleds' announcements. A replica's background requests,
// which check its buckets and pull work, name no rack or sled.
func TestIdleRacksCostNoTraffic(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		replica := serveProcess(t, f.node.URL(), "join")
		f.runSleds("idle1", "idle2", "idle3", "idle4", "idle5", "idle6")
		f.startJoin("waits", "172.20.15.22", "idle1", "idle2", "idle3")
		f.startJoin("done", "172.20.15.22", "idle4", "idle5", "idle6")
		f.waitStatus(startLimit, "waits", "awaits completion", func(s join.Status) bool { return s.State == join.AwaitingCompletion })
		f.completeJoin("done", "idle4", "idle5", "idle6")
		for _, line := range []string{`muster_racks{state="awaiting_completion"} 1`, `muster_racks{state="completed"} 1`, `muster_racks{state="failed"} 0`} {
			natstest.Eventually(t, startLimit, "the metrics have "+line, func() bool {
				_, metrics := replica.get("/metrics")
				return strings.Contains(metrics, "\n"+line+"\n")
			})
		}
		natstest.Eventually(t, startLimit, "the log records the change", func() bool { // logged after the reply
			log := replica.err.String()
			return strings.Contains(log, "msg=changed function=join rack=done") && strings.Contains(log, "state=completed old_state=")
		})

		var mu sync.Mutex
		announced, traffic := map[string]int{}, map[string]int{}
		ofReplicas := regexp.MustCompile(`^(\$JS\.API\.(STREAM\.INFO|CONSUMER\.(MSG\.NEXT|CREATE|INFO))\.(KV_muster_|MUSTER_)|\$SRV\.PING\.|muster\.join\._signs|_INBOX\.)`)
		spy := natstest.Connect(t, f.node.URL())
		begun := time.Now()
		quiet := begun
		if _, err := spy.Subscribe(">", func(m *nats.Msg) {
			mu.Lock()
			defer mu.Unlock()
			switch {
			case strings.HasPrefix(m.Subject, "$KV.muster_sleds.913-0000019.idle"):
				announced[m.Subject]++
			case m.Subject == wire.APIMessageGet("KV_muster_functions") && strings.Contains(string(m.Data), "level.cluster"): // a poll of each replica
			case !ofReplicas.MatchString(m.Subject) && !serverSubjects.MatchString(m.Subject), strings.Contains(m.Subject, "idle"):
				if time.Since(begun) < 2*time.Second { // the driver's last ack and its poll of the sleds follow the reply
					quiet = time.Now()
					return
				}
				traffic[m.Subject]++
			}
		}); err != nil {
			t.Fatal(err)
		}
		natstest.Eventually(t, 2*idleTime+startLimit, "the time is over and all sleds have announced themselves", func() bool {
			mu.Lock()
			defer mu.Unlock()
			return time.Since(quiet) > idleTime && len(announced) == 6
		})
		mu.Lock()
		defer mu.Unlock()
		if len(traffic) > 0 {
			t.Errorf("two idle racks cause %v", traffic)
		}
		for subject, n := range announced {
			if most := 2 + int(time.Since(begun)/(10*time.Second)); n > most {
				t.Errorf("%d messages on %s, want %d at most", n, subject, most)
			}
		}
	})
}

// An undisturbed rack of 32 joins without waiting for a timeout, in at most 20 revisions.
func TestJoinOf32(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		serveProcess(t, f.node.URL(), "join")
		sleds := serials(32)
		f.runSleds(sleds...)
		natstest.Eventually(t, startLimit, "all are announced", func() bool { return len(f.sledStates()) == 32 })
		began := time.Now()
		f.startJoin("r32", "172.20.15.22", sleds...)
		f.waitStatus(startLimit, "r32", "awaits completion", func(s join.Status) bool { return s.State == join.AwaitingCompletion })
		if took := time.Since(began); took > promisedLimit(time.Second) {
			t.Errorf("the join took %v", took)
		}
		if n := len(f.history("r32")); n > 20 {
			t.Errorf("%d revisions", n)
		}
		f.completeJoin("r32", sleds...)
	})
}
