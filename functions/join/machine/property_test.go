package machine

import (
	"flag"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/internal/testing/property"
	"muster/internal/testing/tier"
	"muster/wire"
)

// sledNamed returns the ID of a test sled with the given serial number.
func sledNamed(name string) wire.Baseboard {
	return wire.Baseboard{PartNumber: "913-0000019", SerialNumber: name}
}

// configNumber returns a valid network config. Different values of n give different configs.
func configNumber(n int) *wire.RackNetworkConfig {
	return &wire.RackNetworkConfig{
		RackSubnet: "fd00:1122:3344:200::/56", InfraIPFirst: "2001:db8::1", InfraIPLast: fmt.Sprintf("2001:db8::%d", n),
		Ports: []wire.Port{{
			Port: "qsfp0", Switch: "switch0", UplinkPortSpeed: "speed400_g",
			Addresses: []wire.UplinkAddress{}, Routes: []wire.Route{}, BGPPeers: []wire.BGPPeer{},
		}},
	}
}

// chaos applies random events to a simulated rack.
type chaos struct {
	*simulation
	t        *rapid.T
	all      []wire.Baseboard
	staged   []*Request // requests that are staged but not yet applied
	first    string     // kind of the first request: ByJoin or ByInitialize
	wipes    bool       // sleds may lose their state
	sticky   bool       // two sleds fail their first few commits
	operator int        // how many of 20 events are operator requests
}

// events lists the random events. Repetition sets their relative frequency.
var events = []string{
	"step", "step", "step", "step", "part", "part", "part", "part", "send", "send", "send", "write", "write", "write", "crash",
	"deliver", "deliver", "deliver", "deliver", "deliver all", "lose", "twice", "coordinate", "coordinate", "time", "time",
	"silence", "silence", "back", "back", "break", "restart",
}

var operatorEvents = []string{
	"start again", "correct", "correct", "correct", "other config", "other config", "half a start", "other half", "other half",
	"complete", "complete", "complete", "initialize", "reset",
}

// move applies one random event.
func (c *chaos) move() {
	if rapid.IntRange(0, 19).Draw(c.t, "whose") < c.operator {
		c.operate(rapid.SampledFrom(operatorEvents).Draw(c.t, "operator"))
		return
	}
	if c.rec.State == Committing && c.operator > 0 && rapid.IntRange(0, 2).Draw(c.t, "operate during the commit") == 0 {
		c.operate("correct")
	}
	if c.wipes && rapid.IntRange(0, 15).Draw(c.t, "wipe") == 15 {
		if s := c.sled(); !s.clean() {
			s.wipe()
			c.recordLoss(s.board)
		}
	}
	switch e := rapid.SampledFrom(events).Draw(c.t, "event"); e {
	case "step":
		if r := c.driver(); c.rounds[r] == nil {
			c.step(r)
		}
	case "part":
		if r := c.driver(); c.rounds[r] == nil {
			c.partialStep(r)
		}
	case "send":
		base := c.rec
		if n := len(c.older); n > 0 && rapid.IntRange(0, 3).Draw(c.t, "old view") == 0 {
			base = c.older[n-1-rapid.IntRange(0, min(n, 4)-1).Draw(c.t, "how old")]
		}
		if r := c.driver(); base.Exists() && c.rounds[r] == nil {
			c.sendRequests(r, base)
		}
	case "write":
		if r := c.driver(); c.rounds[r] != nil {
			c.write(r)
		}
	case "crash":
		delete(c.rounds, c.driver())
	case "deliver", "lose", "twice":
		if len(c.inFlight) == 0 {
			return
		}
		i := rapid.IntRange(0, min(len(c.inFlight), 12)-1).Draw(c.t, "letter")
		if e == "twice" {
			c.deliver(c.inFlight[i])
		} else if l := c.take(i); e == "deliver" {
			c.deliver(l)
		}
	case "deliver all":
		c.deliverAll()
	case "coordinate":
		c.coordinate(c.sled())
	case "time":
		c.now = c.now.Add(time.Duration(rapid.IntRange(1, 60).Draw(c.t, "tenths")) * time.Second / 10)
	case "restart":
		c.sled().restart()
	case "silence":
		c.sled().silent = true
	case "back":
		s := c.sled()
		s.silent = s.dead
	case "break":
		c.sled().broken[rapid.SampledFrom([]string{wire.SledReconfigure, wire.SledCommit, wire.SledStart, wire.SledNetwork}).Draw(c.t, "op")]++
	}
}

// partialStep runs a driver step in which some messages arrive too late.
func (c *chaos) partialStep(driver int) {
	c.coordinateAll()
	c.sendRequests(driver, c.rec)
	late := rapid.Uint16().Draw(c.t, "late") & rapid.Uint16().Draw(c.t, "and")
	for range 2 { // requests, then replies
		mail := c.inFlight
		c.inFlight = nil
		var kept []*message
		for i, l := range mail {
			if late&(1<<(i%16)) != 0 {
				kept = append(kept, l)
			} else {
				c.deliver(l)
			}
		}
		c.inFlight = append(kept, c.inFlight...)
	}
	c.write(driver)
}

func (c *chaos) operate(e string) {
	switch e {
	case "complete":
		_, _, _ = c.complete()
	case "initialize":
		_, _, _ = c.begin(c.simulation.stage(ByInitialize, c.join()))
	case "half a start":
		c.staged = append(c.staged, c.simulation.stage(ByJoin, c.corrected()))
	case "other half":
		if n := len(c.staged); n > 0 {
			q := c.staged[0]
			c.staged = c.staged[1:]
			_, _, _ = c.begin(q)
		}
	case "reset":
		if rapid.IntRange(0, 4).Draw(c.t, "really") == 4 && len(c.staged) == 0 {
			c.tryReset(rapid.Bool().Draw(c.t, "force"))
		}
	case "correct":
		_, _, _ = c.begin(c.simulation.stage(ByJoin, c.corrected()))
	case "other config":
		j := c.join()
		j.RackNetworkConfig = c.anyConfig()
		_, _, _ = c.begin(c.simulation.stage(ByJoin, j))
	case "start again":
		_, _, _ = c.begin(c.simulation.stage(ByJoin, c.join()))
	}
}

// tryReset resets the rack and drops the messages in flight. Rejecting late messages after a reset
// is the sleds' responsibility and is not modeled here.
func (c *chaos) tryReset(force bool) {
	rackID := c.rec.RackID
	c.inFlight, c.rounds = nil, map[int]*round{}
	left, err := c.reset(force)
	c.older = nil // drivers no longer see records from before the reset
	if err != nil {
		c.countCode(err)
		return
	}
	c.seen["reset"]++
	for _, s := range c.sleds {
		// A dropped sled that the record never saw can have a share, but only of an abandoned epoch.
		if s.rackID == rackID && !slices.Contains(left, s.board) && (!s.silent || s.committed != 0) {
			c.t.Fatalf("after a reset, %s still has state of rack %s", s.board, s.rackID)
		}
	}
}

func (c *chaos) driver() int { return rapid.IntRange(1, 2).Draw(c.t, "driver") }

func (c *chaos) sled() *modelSled { return c.sleds[rapid.SampledFrom(c.all).Draw(c.t, "sled")] }

func (c *chaos) anyConfig() *wire.RackNetworkConfig {
	return configNumber(rapid.IntRange(1, 3).Draw(c.t, "config"))
}

// join returns a request that matches the record, or a random request if there is no record.
func (c *chaos) join() *wire.JoinRequest {
	if c.rec.Exists() {
		return &wire.JoinRequest{TrustQuorumPeers: c.rec.Peers, RackNetworkConfig: c.configs[c.rec.Accepted]}
	}
	n := rapid.IntRange(3, 8).Draw(c.t, "sleds")
	return &wire.JoinRequest{TrustQuorumPeers: rapid.Permutation(c.all).Draw(c.t, "peers")[:n], RackNetworkConfig: c.anyConfig()}
}

// corrected returns the request of join with some sleds replaced, added or removed, and sometimes
// with another config.
func (c *chaos) corrected() *wire.JoinRequest {
	j := c.join()
	peers := slices.Clone(j.TrustQuorumPeers)
	for range rapid.IntRange(1, 2).Draw(c.t, "changes") {
		b := rapid.SampledFrom(c.all).Draw(c.t, "of sled")
		if i := slices.Index(peers, b); i >= 0 {
			peers = slices.Delete(peers, i, i+1)
		} else if len(peers) > 0 && rapid.IntRange(0, 2).Draw(c.t, "replaces") > 0 {
			peers[rapid.IntRange(0, len(peers)-1).Draw(c.t, "which")] = b
		} else {
			peers = append(peers, b)
		}
	}
	j.TrustQuorumPeers = peers
	if rapid.IntRange(0, 3).Draw(c.t, "config too") == 0 {
		j.RackNetworkConfig = c.anyConfig()
	}
	return j
}

// profiles are the mixes of faults and operator activity to test.
var profiles = []struct {
	name string
	chaos
}{
	{"no operator requests", chaos{first: ByJoin}},
	{"few operator requests", chaos{first: ByJoin, operator: 1}},
	{"many operator requests", chaos{first: ByJoin, operator: 5}},
	{"failing commits", chaos{first: ByJoin, operator: 1, sticky: true}},
	{"wiped sleds", chaos{first: ByJoin, operator: 1, wipes: true}},
	{"initialize", chaos{first: ByInitialize, operator: 1}},
}

// Operator requests, two drivers, silent, broken and wiped sleds, and delayed, duplicated and lost
// messages interleave in any order. The invariants must hold for every write and request, and the
// rack must reach its final state once the faults stop.
func TestMachine_Property_RandomInterleavings(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	seen := map[string]int{}
	for _, p := range profiles {
		t.Run(p.name, func(t *testing.T) {
			property.Check(t, func(rt *rapid.T) {
				c := p.chaos
				c.run(rt)
				for name, n := range c.seen {
					seen[name] += n
				}
			})
		})
	}
	checks, err := strconv.Atoi(flag.Lookup("rapid.checks").Value.String())
	enough := err == nil && checks >= 100
	for _, name := range []string{
		"starting", "trust_quorum_preparing", "trust_quorum_committing", "start_sled_agents", "configuring_network",
		"awaiting_completion", "completed", "initialized", "invalid_membership_size", "reset", "coordinator replaced",
		"an epoch followed one that was being committed", "StillInitializing", "AlreadyInitialized", "MultirackJoinInProgress",
		"MultirackJoinCompleted", "MembershipChangeNoLongerAllowed", "progress was made", "blocked by a lost store",
	} {
		if seen[name] == 0 && !t.Failed() && enough {
			t.Errorf("no run reached %q", name)
		}
	}
	t.Logf("coverage: %v", seen)
}

func (c *chaos) run(rt *rapid.T) {
	c.runRandomEvents(rt)
	c.settle()
}

// runRandomEvents creates the simulation, starts a rack and applies a random number of events.
func (c *chaos) runRandomEvents(rt *rapid.T) {
	c.t = rt
	for i := range 9 {
		c.all = append(c.all, sledNamed(fmt.Sprintf("s%d", i+1)))
	}
	c.simulation = newSimulation(rt, c.all...)
	_, _, _ = c.begin(c.simulation.stage(c.first, c.join()))
	for i := range 2 {
		if c.sticky {
			c.sleds[c.rec.Peers[i]].broken[wire.SledCommit] = rapid.IntRange(1, 10).Draw(rt, "sticks")
		}
	}
	for range rapid.SampledFrom([]int{10, 40, 80, 120, 160}).Draw(rt, "events") {
		c.move()
		if err := c.rec.Behind(c.identities()); err != nil {
			rt.Fatalf("the record is behind its sleds without a restore: %v\n%s", err, encodeRecord(c.rec))
		}
		if c.conflicts > 0 && len(c.wiped) == 0 {
			rt.Fatalf("a sled saw two configurations for one epoch")
		}
	}
}

// Limits on the driver steps and the time that a rack may need to finish once the faults stop.
const (
	settleSteps = 40
	settleTime  = 15 * time.Second
)

// settle ends all faults, delivers pending messages, and verifies that the rack reaches its final
// state.
func (c *chaos) settle() {
	for _, s := range c.sleds {
		s.silent, s.broken = false, map[string]int{}
	}
	c.deliverAll()
	for _, q := range c.staged {
		_, _, _ = c.begin(q)
	}
	for r := range c.rounds {
		c.write(r)
	}
	since, before := c.now, c.writes
	for range settleSteps {
		if len(Plan(c.rec, 0)) == 0 {
			break
		}
		c.step(1)
		c.now = c.now.Add(pollMax)
	}
	if reason := c.excused(); reason != "" {
		c.seen["excused: "+reason]++
		return
	}
	want := AwaitingCompletion
	switch {
	case c.rec.Kind == ByInitialize:
		want = Initialized
	case c.rec.Sealed:
		want = Completed
	}
	if c.rec.State != want || c.now.Sub(since) > settleTime || c.writes-before > 20 {
		c.t.Fatalf("after the faults stopped, the rack did not reach %s in %v and %d writes:\n%s",
			want, c.now.Sub(since), c.writes-before, encodeRecord(c.rec))
	}
	c.seen["progress was made"]++
}

// excused returns the reason why the rack cannot finish without an operator, or "" if it must
// finish.
func (c *chaos) excused() string {
	switch r := c.rec; {
	case !r.Exists(), r.Resetting:
		return "reset"
	case r.State == Failed, r.State == InvalidMembershipSize:
		return string(r.State)
	case len(c.wiped) > 0:
		return "a sled was wiped"
	case c.peersWithLastEpoch() == 0 && r.LastCommitted != nil:
		return "all sleds that knew the last secret were replaced"
	}
	for _, b := range c.rec.Peers {
		if s := c.sleds[b]; s.foreign(c.rec.RackID) {
			return "a sled belongs to another rack"
		}
	}
	return ""
}

// peersWithLastEpoch counts the peers that have committed the last committed epoch.
func (c *chaos) peersWithLastEpoch() (n int) {
	for _, b := range c.rec.Peers {
		if c.sleds[b].committed >= lastCommitted(c.rec) {
			n++
		}
	}
	return n
}
