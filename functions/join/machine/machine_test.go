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
	setUp func(w *simulation)
}{
	{"nothing", func(*simulation) {}},
	{"requested", func(w *simulation) { w.join("a", "b", "c") }},
	{"starting", func(w *simulation) { w.join("a", "b", "c"); w.silence("a", "b", "c"); w.step(1) }},
	{"reconfiguring", func(w *simulation) { w.join("a", "b", "c"); w.until(Reconfiguring) }},
	{"preparing", func(w *simulation) { w.join("a", "b", "c"); w.silence("c"); w.until(Preparing) }},
	{"committing, no ack", func(w *simulation) { w.join("a", "b", "c"); w.until(Committing) }},
	{"committing, too few", func(w *simulation) { w.join("a", "b", "c"); w.until(Committing); w.silence("b", "c"); w.step(1) }},
	{"committing, enough", func(w *simulation) { w.join("a", "b", "c"); w.until(Committing); w.silence("c"); w.step(1) }},
	{"starting agents", func(w *simulation) { w.join("a", "b", "c"); w.until(StartingAgents) }},
	{"configuring, the first config", func(w *simulation) { w.join("a", "b", "c"); w.until(ConfiguringNetwork) }},
	{"configuring, a later config", func(w *simulation) { w.join("a", "b", "c"); w.until(AwaitingCompletion); w.correctConfig() }},
	{"awaiting completion", func(w *simulation) { w.join("a", "b", "c"); w.until(AwaitingCompletion) }},
	{"sealed, preparing", func(w *simulation) { w.join("a", "b", "c"); w.silence("c"); w.until(Preparing); w.complete() }},
	{"sealed, configuring", func(w *simulation) { w.join("a", "b", "c"); w.until(ConfiguringNetwork); w.complete() }},
	{"completed", func(w *simulation) {
		w.join("a", "b", "c")
		w.until(AwaitingCompletion)
		w.complete()
		w.until(Completed)
	}},
	{"completed by an older writer", func(w *simulation) {
		w.join("a", "b", "c")
		w.until(AwaitingCompletion)
		w.rec = w.rec.Clone()
		w.rec.State = Completed
	}},
	{"failed", func(w *simulation) {
		w.join("a", "b", "c")
		w.until(Committing)
		w.rec = w.rec.Clone()
		w.rec.State, w.rec.Message = Failed, "no room"
	}},
	{"wrong size", func(w *simulation) { w.join("a", "b") }},
	{"being reset", func(w *simulation) { w.join("a", "b", "c"); w.until(Reconfiguring); w.silence("c"); w.reset(false) }},
	{"completed, being reset", func(w *simulation) {
		w.join("a", "b", "c")
		w.until(AwaitingCompletion)
		w.complete()
		w.until(Completed)
		w.silence("c")
		w.reset(false)
	}},
	{"initialize requested", func(w *simulation) { w.initialize("a", "b", "c") }},
	{"initialize preparing", func(w *simulation) { w.initialize("a", "b", "c"); w.silence("c"); w.until(Preparing) }},
	{"initialized", func(w *simulation) { w.initialize("a", "b", "c"); w.until(Initialized) }},
	{"initialize failed", func(w *simulation) {
		w.initialize("a", "b", "c")
		w.rec = w.rec.Clone()
		w.rec.State, w.rec.Message = Failed, "no room"
	}},
	{"initialize, wrong size", func(w *simulation) { w.initialize("a", "b") }},
	{"initialize being reset", func(w *simulation) {
		w.initialize("a", "b", "c")
		w.until(Reconfiguring)
		w.silence("c")
		w.reset(false)
	}},
}

func (w *simulation) join(peers ...string) {
	w.t.Helper()
	if _, _, err := w.begin(w.stage(ByJoin, joinOf(1, peers...))); err != nil {
		w.t.Fatalf("start: %v", err)
	}
}

func (w *simulation) initialize(peers ...string) {
	w.t.Helper()
	if _, _, err := w.begin(w.stage(ByInitialize, joinOf(1, peers...))); err != nil {
		w.t.Fatalf("initialize: %v", err)
	}
}

func (w *simulation) correctConfig() {
	w.t.Helper()
	if _, _, err := w.begin(w.stage(ByJoin, joinOf(2, "a", "b", "c"))); err != nil {
		w.t.Fatalf("start: %v", err)
	}
}

func (w *simulation) silence(names ...string) {
	for _, n := range names {
		w.sleds[sledNamed(n)].silent = true
	}
}

// until runs driver steps until the rack is in state s.
func (w *simulation) until(s State) {
	w.t.Helper()
	for n := 0; w.rec.State != s; n++ {
		if n > 20 {
			w.t.Fatalf("the rack does not get to %s but is in %s", s, w.rec.State)
		}
		w.step(1)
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
			w := simulationOf(t, "a", "b", "c", "d")
			s.setUp(w)
			if got := w.outcome(request); len(want[s.name]) <= i || got != want[s.name][i] {
				t.Errorf("%s, %s: got %s", s.name, request, got)
			}
		}
	}
}

// outcome sends the named request and returns its result in the notation of outcomes.
func (w *simulation) outcome(request string) string {
	if request == "complete" {
		generation, done, err := w.complete()
		switch {
		case err != nil:
			return code(err)
		case !done:
			return "waits"
		}
		return fmt.Sprint(generation)
	}
	j := joinOf(1, "a", "b", "c")
	if w.rec.Exists() {
		j = &wire.JoinRequest{TrustQuorumPeers: w.rec.Peers, RackNetworkConfig: w.configs[w.rec.Accepted]}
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
	out, changed, err := w.begin(w.stage(kind, j))
	switch {
	case err != nil:
		return code(err)
	case out.ID == "" || out.Generation == 0:
		return "an answer without id or generation"
	case !changed:
		return "same"
	}
	return string(w.rec.State)
}

// A refusal tells what stands against it in words, without repeating the request.
func TestRefusals_SayWhatStandsAgainstThem(t *testing.T) {
	for _, c := range []struct{ situation, request, says string }{
		{"failed", "start", "no room"},
		{"committing, too few", "start", "once 2 sleds have committed, 1 have; wait for them, or reset"},
		{"failed", "complete", "reset the rack to start over"},
		{"initialize failed", "initialize", "no room"},
		{"being reset", "start", "repeat the reset"},
		{"configuring, a later config", "complete", "network config 2 is accepted but not yet written by all sleds"},
	} {
		w := simulationOf(t, "a", "b", "c", "d")
		for _, s := range situations {
			if s.name == c.situation {
				s.setUp(w)
			}
		}
		var err error
		if c.request == "complete" {
			_, _, err = w.complete()
		} else {
			kind := map[string]string{"start": ByJoin, "initialize": ByInitialize}[c.request]
			_, err = startOrCorrect(w.rec.Clone(), kind, rackconfig.Normal(joinOf(7, "a", "b", "d")), 7, Fresh{})
		}
		if err == nil || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s, %s: %v, want %q", c.situation, c.request, err, c.says)
		}
	}
}

// After commits began another epoch may follow once threshold + tolerance have committed, whatever the size.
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
