package machine

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"muster/functions/join/quorum"
	"muster/functions/join/rackconfig"
	"muster/wire"
)

// joinOf returns a request with network config configNumber(config) and the named sleds.
func joinOf(config int, peers ...string) *wire.JoinRequest {
	return &wire.JoinRequest{TrustQuorumPeers: sledsNamed(strings.Join(peers, ",")), RackNetworkConfig: configNumber(config)}
}

// simulationOf returns a simulation with the named sleds.
func simulationOf(t failer, sleds ...string) *simulation {
	return newSimulation(t, sledsNamed(strings.Join(sleds, ","))...)
}

// situations lists the conditions in which a request can find a rack, each with the steps to get
// there.
var situations = []struct {
	name  string
	setUp func(sim *simulation)
}{
	{"nothing", func(*simulation) {}},
	{"requested", func(sim *simulation) { sim.join("a", "b", "c") }},
	{"starting", func(sim *simulation) { sim.join("a", "b", "c"); sim.silence("a", "b", "c"); sim.step(1) }},
	{"reconfiguring", func(sim *simulation) { sim.join("a", "b", "c"); sim.until(Reconfiguring) }},
	{"preparing", func(sim *simulation) { sim.join("a", "b", "c"); sim.silence("c"); sim.until(Preparing) }},
	{"committing, no ack", func(sim *simulation) { sim.join("a", "b", "c"); sim.until(Committing) }},
	{"committing, too few", func(sim *simulation) {
		sim.join("a", "b", "c")
		sim.until(Committing)
		sim.silence("b", "c")
		sim.step(1)
	}},
	{"committing, enough", func(sim *simulation) { sim.join("a", "b", "c"); sim.until(Committing); sim.silence("c"); sim.step(1) }},
	{"starting agents", func(sim *simulation) { sim.join("a", "b", "c"); sim.until(StartingAgents) }},
	{"configuring, the first config", func(sim *simulation) { sim.join("a", "b", "c"); sim.until(ConfiguringNetwork) }},
	{"configuring, a later config", func(sim *simulation) { sim.join("a", "b", "c"); sim.until(AwaitingCompletion); sim.correctConfig() }},
	{"awaiting completion", func(sim *simulation) { sim.join("a", "b", "c"); sim.until(AwaitingCompletion) }},
	{"sealed, preparing", func(sim *simulation) { sim.join("a", "b", "c"); sim.silence("c"); sim.until(Preparing); sim.complete() }},
	{"sealed, configuring", func(sim *simulation) { sim.join("a", "b", "c"); sim.until(ConfiguringNetwork); sim.complete() }},
	{"completed", func(sim *simulation) {
		sim.join("a", "b", "c")
		sim.until(AwaitingCompletion)
		sim.complete()
		sim.until(Completed)
	}},
	{"completed by an older writer", func(sim *simulation) {
		sim.join("a", "b", "c")
		sim.until(AwaitingCompletion)
		sim.rec = sim.rec.Clone()
		sim.rec.State = Completed
	}},
	{"failed", func(sim *simulation) {
		sim.join("a", "b", "c")
		sim.until(Committing)
		sim.rec = sim.rec.Clone()
		sim.rec.State, sim.rec.Message = Failed, "no room"
	}},
	{"wrong size", func(sim *simulation) { sim.join("a", "b") }},
	{"being reset", func(sim *simulation) {
		sim.join("a", "b", "c")
		sim.until(Reconfiguring)
		sim.silence("c")
		sim.reset(false)
	}},
	{"completed, being reset", func(sim *simulation) {
		sim.join("a", "b", "c")
		sim.until(AwaitingCompletion)
		sim.complete()
		sim.until(Completed)
		sim.silence("c")
		sim.reset(false)
	}},
	{"initialize requested", func(sim *simulation) { sim.initialize("a", "b", "c") }},
	{"initialize preparing", func(sim *simulation) { sim.initialize("a", "b", "c"); sim.silence("c"); sim.until(Preparing) }},
	{"initialized", func(sim *simulation) { sim.initialize("a", "b", "c"); sim.until(Initialized) }},
	{"initialize failed", func(sim *simulation) {
		sim.initialize("a", "b", "c")
		sim.rec = sim.rec.Clone()
		sim.rec.State, sim.rec.Message = Failed, "no room"
	}},
	{"initialize, wrong size", func(sim *simulation) { sim.initialize("a", "b") }},
	{"initialize being reset", func(sim *simulation) {
		sim.initialize("a", "b", "c")
		sim.until(Reconfiguring)
		sim.silence("c")
		sim.reset(false)
	}},
}

func (sim *simulation) join(peers ...string) {
	sim.t.Helper()
	if _, _, err := sim.begin(sim.stage(ByJoin, joinOf(1, peers...))); err != nil {
		sim.t.Fatalf("start: %v", err)
	}
}

func (sim *simulation) initialize(peers ...string) {
	sim.t.Helper()
	if _, _, err := sim.begin(sim.stage(ByInitialize, joinOf(1, peers...))); err != nil {
		sim.t.Fatalf("initialize: %v", err)
	}
}

func (sim *simulation) correctConfig() {
	sim.t.Helper()
	if _, _, err := sim.begin(sim.stage(ByJoin, joinOf(2, "a", "b", "c"))); err != nil {
		sim.t.Fatalf("start: %v", err)
	}
}

func (sim *simulation) silence(names ...string) {
	for _, n := range names {
		sim.sleds[sledNamed(n)].silent = true
	}
}

// until runs driver steps until the rack is in state s.
func (sim *simulation) until(s State) {
	sim.t.Helper()
	for n := 0; sim.rec.State != s; n++ {
		if n > 20 {
			sim.t.Fatalf("the rack did not reach %s; it is in %s", s, sim.rec.State)
		}
		sim.step(1)
	}
}

// outcomes gives the expected result of each request in each situation: an error code, "same" if
// nothing changes, the resulting state, or, for complete, "waits" or the generation.
var outcomes = `
situation                     | start     | other config | other sleds | initialize | other initialize | complete
nothing                       | requested | requested | requested | requested | requested | MultirackJoinNotStarted
requested                     | same | requested | requested | MultirackJoinInProgress | MultirackJoinInProgress | waits
starting                      | same | starting | requested | MultirackJoinInProgress | MultirackJoinInProgress | waits
reconfiguring                 | same | trust_quorum_reconfigure | requested | MultirackJoinInProgress | MultirackJoinInProgress | waits
preparing                     | same | trust_quorum_preparing | requested | MultirackJoinInProgress | MultirackJoinInProgress | waits
committing, no ack            | same | trust_quorum_committing | MembershipChangeNoLongerAllowed | MultirackJoinInProgress | MultirackJoinInProgress | waits
committing, too few           | same | trust_quorum_committing | MembershipChangeNoLongerAllowed | MultirackJoinInProgress | MultirackJoinInProgress | waits
committing, enough            | same | trust_quorum_committing | requested | MultirackJoinInProgress | MultirackJoinInProgress | waits
starting agents               | same | start_sled_agents | MembershipChangeNoLongerAllowed | MultirackJoinInProgress | MultirackJoinInProgress | waits
configuring, the first config | same | configuring_network | MembershipChangeNoLongerAllowed | MultirackJoinInProgress | MultirackJoinInProgress | waits
configuring, a later config   | same | configuring_network | MembershipChangeNoLongerAllowed | MultirackJoinInProgress | MultirackJoinInProgress | MultirackJoinPendingConfigUpdate
awaiting completion           | same | configuring_network | MembershipChangeNoLongerAllowed | MultirackJoinInProgress | MultirackJoinInProgress | waits
sealed, preparing             | same | MultirackJoinInProgress | requested | MultirackJoinInProgress | MultirackJoinInProgress | waits
sealed, configuring           | same | MultirackJoinInProgress | MultirackJoinInProgress | MultirackJoinInProgress | MultirackJoinInProgress | waits
completed                     | MultirackJoinCompleted | MultirackJoinCompleted | MultirackJoinCompleted | MultirackJoinCompleted | MultirackJoinCompleted | 1
completed by an older writer  | MultirackJoinCompleted | MultirackJoinCompleted | MultirackJoinCompleted | MultirackJoinCompleted | MultirackJoinCompleted | MultirackJoinGenerationUnavailable
failed                        | MultirackJoinFailed | MultirackJoinFailed | MultirackJoinFailed | MultirackJoinFailed | MultirackJoinFailed | MultirackJoinFailed
wrong size                    | same | invalid_membership_size | requested | MultirackJoinInProgress | MultirackJoinInProgress | waits
being reset                   | MultirackJoinInProgress | MultirackJoinInProgress | MultirackJoinInProgress | MultirackJoinInProgress | MultirackJoinInProgress | MultirackJoinInProgress
completed, being reset        | MultirackJoinInProgress | MultirackJoinInProgress | MultirackJoinInProgress | MultirackJoinInProgress | MultirackJoinInProgress | 1
initialize requested          | StillInitializing | StillInitializing | StillInitializing | same | StillInitializing | StillInitializing
initialize preparing          | StillInitializing | StillInitializing | StillInitializing | same | StillInitializing | StillInitializing
initialized                   | AlreadyInitialized | AlreadyInitialized | AlreadyInitialized | same | AlreadyInitialized | AlreadyInitialized
initialize failed             | InitializationFailed | InitializationFailed | InitializationFailed | InitializationFailed | InitializationFailed | InitializationFailed
initialize, wrong size        | StillInitializing | StillInitializing | StillInitializing | same | StillInitializing | StillInitializing
initialize being reset        | MultirackJoinInProgress | MultirackJoinInProgress | MultirackJoinInProgress | MultirackJoinInProgress | MultirackJoinInProgress | StillInitializing
`

func TestRequests_InEverySituation(t *testing.T) {
	want := map[string][]string{}
	for line := range strings.Lines(strings.TrimSpace(outcomes)) {
		cells := strings.Split(line, "|")
		for i := range cells {
			cells[i] = strings.TrimSpace(cells[i])
		}
		want[cells[0]] = cells[1:]
	}
	requests := want["situation"]
	if len(want) != len(situations)+1 {
		t.Errorf("%d situations, %d rows", len(situations), len(want)-1)
	}
	for _, s := range situations {
		for i, request := range requests {
			sim := simulationOf(t, "a", "b", "c", "d")
			s.setUp(sim)
			if got := sim.outcome(request); len(want[s.name]) <= i || got != want[s.name][i] {
				t.Errorf("%s, %s: got %s", s.name, request, got)
			}
		}
	}
}

// outcome sends the named request and returns its result in the notation of outcomes.
func (sim *simulation) outcome(request string) string {
	if request == "complete" {
		generation, done, err := sim.complete()
		switch {
		case err != nil:
			return code(err)
		case !done:
			return "waits"
		}
		return fmt.Sprint(generation)
	}
	j := joinOf(1, "a", "b", "c")
	if sim.rec.Exists() {
		j = &wire.JoinRequest{TrustQuorumPeers: sim.rec.Peers, RackNetworkConfig: sim.configs[sim.rec.Accepted]}
	}
	kind := ByJoin
	switch request {
	case "other config":
		j.RackNetworkConfig = configNumber(7)
	case "other sleds":
		j.TrustQuorumPeers = sledsNamed("b,c,d")
	case "initialize":
		kind = ByInitialize
	case "other initialize":
		kind, j.TrustQuorumPeers = ByInitialize, sledsNamed("b,c,d")
	}
	out, changed, err := sim.begin(sim.stage(kind, j))
	switch {
	case err != nil:
		return code(err)
	case out.ID == "" || out.Generation == 0:
		return "a reply without id or generation"
	case !changed:
		return "same"
	}
	return string(sim.rec.State)
}

// The message of a rejected request gives the reason, and does not echo the request.
func TestRefusal_GivesTheReason(t *testing.T) {
	for _, c := range []struct{ situation, request, says string }{
		{"failed", "start", "no room"},
		{"committing, too few", "start", "once 2 sleds have committed, 1 have; wait for them, or reset"},
		{"failed", "complete", "reset the rack to start over"},
		{"initialize failed", "initialize", "no room"},
		{"being reset", "start", "repeat the reset"},
		{"configuring, a later config", "complete", "network config 2 is accepted but not yet written by all sleds"},
	} {
		sim := simulationOf(t, "a", "b", "c", "d")
		for _, s := range situations {
			if s.name == c.situation {
				s.setUp(sim)
			}
		}
		var err error
		if c.request == "complete" {
			_, _, err = sim.complete()
		} else {
			kind := map[string]string{"start": ByJoin, "initialize": ByInitialize}[c.request]
			_, err = startOrCorrect(sim.rec.Clone(), kind, rackconfig.Normal(joinOf(7, "a", "b", "d")), 7, Fresh{})
		}
		if err == nil || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s, %s: %v, want %q", c.situation, c.request, err, c.says)
		}
	}
}

// At every size, a new epoch may supersede one that is being committed once threshold + tolerance
// sleds have committed.
func TestCorrection_WhileCommitting_ForEverySize(t *testing.T) {
	for n := quorum.MinMembers; n <= quorum.MaxMembers; n++ {
		peers := sledsNamed("s01.." + fmt.Sprintf("s%02d", n))
		tolerance := slices.IndexFunc([]int{4, 8, 15, 23, 32}, func(most int) bool { return n <= most })
		enough := n/2 + 1 + tolerance
		for _, committed := range []int{0, enough - 1, enough, n - 1} {
			r := &Record{
				Kind: ByJoin, ID: "1", RackID: "2", State: Committing, Peers: peers, Accepted: 1, Epoch: 5, Committed: peers[:committed],
				Config: &quorum.Configuration{Epoch: 5, Threshold: n/2 + 1},
			}
			for _, b := range peers {
				r.Config.Members = append(r.Config.Members, quorum.Member{Baseboard: b})
			}
			others := append(slices.Clone(peers[:n-1]), sledNamed("x"))
			before := string(encodeRecord(r))
			changed, err := startOrCorrect(r, ByJoin, &wire.JoinRequest{TrustQuorumPeers: others, RackNetworkConfig: configNumber(1)}, 0, Fresh{})
			ok := !changed && code(err) == string(wire.MembershipChangeNoLongerAllowed) && before == string(encodeRecord(r))
			if committed >= enough {
				ok = err == nil && r.State == Requested && *r.LastCommitted == 5 && slices.Equal(r.Peers, others) && r.Message == ""
			}
			if !ok {
				t.Errorf("%d of %d sleds had committed: %s", committed, n, encodeRecord(r))
			}
		}
	}
}
