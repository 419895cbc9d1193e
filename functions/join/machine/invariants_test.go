package machine

import (
	"errors"
	"fmt"
	"slices"

	"github.com/go-json-experiment/json"

	"muster/functions/join/quorum"
	"muster/functions/join/rackconfig"
	"muster/wire"
)

// history records the events of a simulation, against which the invariants are checked.
type history struct {
	writes     int
	losses     int                                 // how often any sled was wiped
	conflicts  int                                 // how often a sled saw two configurations for one epoch
	wiped      map[wire.Baseboard]int              // value of losses at each sled's last wipe
	deals      map[epochOf][]*quorum.Configuration // configurations that coordinators created
	acks       map[epochOf][]wire.Baseboard        // sleds that acked their prepare
	fullyAcked map[epochOf]bool                    // the coordinator held the acks of all members at once
	commits    map[epochOf][]wire.Baseboard
	subnets    map[wire.Subnet]string                          // ID of the sled that got each subnet
	basedOn    map[*quorum.Configuration]*quorum.Configuration // the epoch whose secrets each epoch preserves
	restored   bool                                            // the record was replaced by an earlier revision, or rebuilt from the sleds
	rescued    bool                                            // a members request has changed a join that was in progress
	seen       map[string]int                                  // coverage counters for states, error codes and events
}

// epochOf identifies an epoch of a rack.
type epochOf struct {
	rackID string
	epoch  uint64
}

func newHistory() history {
	return history{
		wiped: map[wire.Baseboard]int{}, deals: map[epochOf][]*quorum.Configuration{}, acks: map[epochOf][]wire.Baseboard{},
		fullyAcked: map[epochOf]bool{}, commits: map[epochOf][]wire.Baseboard{}, seen: map[string]int{},
		subnets: map[wire.Subnet]string{}, basedOn: map[*quorum.Configuration]*quorum.Configuration{},
	}
}

type invariant struct {
	name  string
	check func(h *history, before, after *Record) string
}

// invariants must hold between consecutive versions of a rack's record. Each check describes the
// violation, or returns "". The first four also apply after the join.
var invariants = []invariant{
	{"one configuration per rack and epoch", func(h *history, before, after *Record) string {
		if before.Config != nil && after.Config != nil && before.Config.Epoch == after.Config.Epoch && !before.Config.Equal(*after.Config) {
			return fmt.Sprintf("the configuration of epoch %d changed", after.Config.Epoch)
		}
		if c := after.Config; c != nil {
			if c.Epoch != after.Epoch || c.RackID != after.RackID || c.Coordinator != *after.Coordinator || !slices.Equal(c.Baseboards(), after.Peers) {
				return "the configuration does not match the record"
			}
			deals := h.deals[epochOf{c.RackID, c.Epoch}]
			if !slices.ContainsFunc(deals, func(d *quorum.Configuration) bool { return d.Equal(*c) }) {
				return "no coordinator created this configuration"
			}
		}
		return ""
	}},
	{"epochs only increase", func(_ *history, before, after *Record) string {
		if after.Epoch < before.Epoch || lastCommitted(after) < lastCommitted(before) || lastCommitted(after) > after.Epoch {
			return fmt.Sprintf("from %d (committed %d) to %d (%d)", before.Epoch, lastCommitted(before), after.Epoch, lastCommitted(after))
		}
		if after.Epoch == before.Epoch && before.Coordinator != nil && after.Coordinator != nil && *before.Coordinator != *after.Coordinator {
			return "an epoch got another coordinator"
		}
		return ""
	}},
	{"generations only increase", func(_ *history, before, after *Record) string {
		if after.Accepted < before.Accepted || after.Written < before.Written || after.Written > after.Accepted {
			return fmt.Sprintf("from %d (written %d) to %d (%d)", before.Accepted, before.Written, after.Accepted, after.Written)
		}
		return ""
	}},
	{"members only by commit", func(h *history, _, after *Record) string {
		at := epochOf{after.RackID, after.Epoch}
		for _, b := range after.Committed {
			if !slices.Contains(h.commits[at], b) {
				return b.String() + " shows as committed and is not"
			}
		}
		for _, b := range after.Acked {
			if !slices.Contains(h.acks[at], b) {
				return b.String() + " shows as prepared and is not"
			}
		}
		return ""
	}},
	{"a superseded epoch has been committed by threshold + tolerance", func(h *history, before, after *Record) string {
		if lastCommitted(after) == lastCommitted(before) {
			return ""
		}
		c := h.deals[epochOf{after.RackID, lastCommitted(after)}]
		if n := len(h.commits[epochOf{after.RackID, lastCommitted(after)}]); n < c[0].Threshold+quorum.Tolerance(len(c[0].Members)) {
			return fmt.Sprintf("by %d only", n)
		}
		return ""
	}},
	{"sealed after complete", func(_ *history, before, after *Record) string {
		if before.Sealed && (!after.Sealed || after.Accepted != before.Accepted || after.RackSubnet != before.RackSubnet) {
			return "a sealed join accepted another config"
		}
		if len(before.Sleds) > 0 && !slices.Equal(after.Peers, before.Peers) {
			return "a start request changed the sleds after all had committed"
		}
		if before.Completed != nil && (after.Completed == nil || *after.Completed != *before.Completed || after.State != Completed) {
			return "the completed generation changed"
		}
		return ""
	}},
	{"a completed generation is the accepted one and written", func(_ *history, _, after *Record) string {
		if (after.State == Completed) != (after.Completed != nil) {
			return "completed without a generation"
		}
		if after.Completed != nil && (*after.Completed != after.Accepted || after.Written != after.Accepted) {
			return fmt.Sprintf("completed %d, accepted %d, written %d", *after.Completed, after.Accepted, after.Written)
		}
		return ""
	}},
	{"ids and subnets are fixed before the first start", func(_ *history, before, after *Record) string {
		if len(before.Sleds) > 0 && len(after.Sleds) != len(before.Sleds) {
			return "the list of sleds changed"
		}
		ids := map[string]bool{}
		for i, s := range after.Sleds {
			if len(before.Sleds) > 0 {
				if o := before.Sleds[i]; o.Baseboard != s.Baseboard || o.ID != s.ID || o.Subnet != s.Subnet || o.Started && !s.Started {
					return s.Baseboard.String() + " changed"
				}
			}
			want, err := rackconfig.SledSubnet(after.RackSubnet, i+1)
			if err != nil || s.Subnet.Net != want || s.ID == "" || ids[s.ID] || s.Baseboard != after.Peers[i] {
				return fmt.Sprintf("number %d is %+v", i+1, s)
			}
			ids[s.ID] = true
		}
		return ""
	}},
	{"each state has its required fields", func(_ *history, _, after *Record) string {
		switch after.State {
		case Requested, Starting, InvalidMembershipSize, Failed, Uninitialized:
		case AwaitingConfirmation:
			return "a trial before the rack has joined"
		case Reconfiguring:
			if after.Coordinator == nil || after.Epoch == 0 || after.Config != nil {
				return "no coordinator or a configuration"
			}
		case Preparing:
			if after.Config == nil || !after.Told || len(after.Acked) == len(after.Peers) {
				return "nothing to prepare"
			}
		case Committing:
			if after.Config == nil || len(after.Acked) != len(after.Peers) || len(after.Committed) == len(after.Peers) {
				return "nothing to commit"
			}
		case StartingAgents, ConfiguringNetwork, AwaitingCompletion, Completed, Initialized:
			if after.State == ConfiguringNetwork && len(after.Network) == len(after.Peers) {
				return "no sled is pending: an older replica would send no request and drop the work item"
			}
			if len(after.Sleds) != len(after.Peers) || len(after.Committed) != len(after.Peers) || lastCommitted(after) != after.Epoch {
				return "not all have committed"
			}
			for _, s := range after.Sleds {
				if !s.Started && after.State != StartingAgents {
					return s.Baseboard.String() + " is not started"
				}
			}
		}
		if done := after.State == AwaitingCompletion || after.State == Completed || after.State == Initialized; done && after.Written != after.Accepted {
			return "the accepted config is not written"
		}
		if (after.State == Initialized) && after.Kind != ByInitialize || (after.State == AwaitingCompletion || after.State == Completed) && after.Kind != ByJoin {
			return "the final state of the other kind of request"
		}
		return ""
	}},
	{"every sled that was asked to join is known for reset, unless it never responded", func(_ *history, before, after *Record) string {
		if len(subtract(subtract(before.Known, subtract(before.Unseen, before.Acked)), after.Known)) > 0 || after.State != Requested && after.State != Starting && after.Epoch > 0 &&
			after.State != InvalidMembershipSize && after.State != Failed && len(subtract(after.Peers, after.Known)) > 0 {
			return "the known sleds are " + names(after.Known)
		}
		return ""
	}},
	{"a rack keeps its IDs and its final state", func(_ *history, before, after *Record) string {
		if before.Exists() && (after.ID != before.ID || after.RackID != before.RackID || after.Kind != before.Kind) {
			return "the IDs changed"
		}
		if before.State == Failed && after.State != Failed || before.State == Initialized && after.State != Initialized {
			return "the rack left its final state"
		}
		return ""
	}},
}

// recordLoss records that a sled was wiped.
func (h *history) recordLoss(b wire.Baseboard) {
	h.losses++
	h.wiped[b] = h.losses
}

// checkNoLostSled verifies that a join did not finish with a sled that was wiped before the final
// round r began.
func (sim *simulation) checkNoLostSled(r *round) {
	sim.t.Helper()
	if r.base.State != ConfiguringNetwork || r.base.Joined() || sim.restored {
		return
	}
	for _, b := range sim.rec.Peers {
		if at := sim.wiped[b]; at == 0 || at > r.losses || sim.sleds[b].committed == sim.rec.Epoch {
			continue
		}
		if sim.rec.State != ConfiguringNetwork && sim.rec.State != Failed {
			sim.t.Fatalf("the join finished although %s had lost its store\n%s", b, encodeRecord(sim.rec))
		}
		sim.seen["blocked by a lost store"]++
	}
}

func lastCommitted(r *Record) uint64 {
	if r.LastCommitted == nil {
		return 0
	}
	return *r.LastCommitted
}

// checkWrite checks a write against the invariants, and verifies that the record survives a round
// trip and has a status.
func (sim *simulation) checkWrite(before, after *Record, encoded string) {
	sim.t.Helper()
	sim.writes++
	sim.seen[string(after.State)]++
	if lastCommitted(after) > lastCommitted(before) && after.State == Requested {
		sim.seen["an epoch followed one that was being committed"]++
	}
	if after.State == Starting && (before.State == Reconfiguring || before.State == Preparing) {
		sim.seen["coordinator replaced"]++
	}
	applicable := invariants
	switch {
	case sim.restored: // the record has lost part of the history
		applicable = nil
	case sim.rescued:
		applicable = slices.Concat(invariants[:2], invariants[3:4], changeInvariants[1:])
	case before.Joined():
		applicable = slices.Concat(invariants[:4], changeInvariants)
	}
	for _, i := range applicable {
		if wrong := i.check(&sim.history, before, after); wrong != "" {
			sim.t.Fatalf("%s: %s\nwas %s\nis  %s", i.name, wrong, encodeRecord(before), encoded)
		}
	}
	back, err := decodeRecord([]byte(encoded))
	if err != nil || string(encodeRecord(back)) != encoded {
		sim.t.Fatalf("the record does not survive a round trip: %v\n%s", err, encoded)
	}
	if _, err := json.Marshal(Describe("r1", after)); err != nil {
		sim.t.Fatalf("encode status: %v", err)
	}
}

// checkSent verifies that a request to a sled matches the stored record base and is not sent too
// early.
func (sim *simulation) checkSent(base *Record, a SledRequest) {
	sim.t.Helper()
	if sim.restored {
		return
	}
	at := epochOf{base.RackID, base.Epoch}
	switch b := a.Body.(type) {
	case quorum.Reconfigure:
		if b.Epoch != base.Epoch || !slices.Contains(base.Known, a.To) {
			sim.t.Fatalf("epoch %d was sent before it was saved", b.Epoch)
		}
	case quorum.Commit:
		if without := subtract(base.Config.Baseboards(), sim.acks[at]); b.Epoch != base.Epoch || len(without) > 0 {
			sim.t.Fatalf("every member acks its prepare before the first commit: %s had not", names(without))
		}
		if !sim.fullyAcked[at] {
			sim.t.Fatalf("every member has all keys before the first commit: the coordinator never had the acks of all")
		}
	case startRequest:
		if without := subtract(base.Peers, sim.commits[at]); len(without) > 0 {
			sim.t.Fatalf("every member commits before the first start: %s had not", names(without))
		}
		i := slices.IndexFunc(base.Sleds, func(s Sled) bool { return s.Baseboard == a.To })
		if i < 0 || base.Sleds[i].ID != b.Body.ID || base.Sleds[i].Subnet != b.Body.Subnet || b.Body.RackID != base.RackID {
			sim.t.Fatalf("ids and subnets are fixed before the first start: sent %+v", b)
		}
	}
}

// recordSuccess records a request that a sled executed successfully.
func (sim *simulation) recordSuccess(s *modelSled, body any) {
	switch b := body.(type) {
	case quorum.Commit:
		addSled(sim.commits, epochOf{b.RackID, b.Epoch}, s.board)
	case wire.SledNetworkConfig:
		if s.generation != b.Generation {
			sim.t.Fatalf("%s accepted generation %d and has %d", s.board, b.Generation, s.generation)
		}
	}
}

func (sim *simulation) recordPrepare(b wire.Baseboard, c *quorum.Configuration) {
	addSled(sim.acks, epochOf{c.RackID, c.Epoch}, b)
}

func (sim *simulation) recordDeal(c *quorum.Configuration) {
	sim.t.Helper()
	at := epochOf{c.RackID, c.Epoch}
	if sim.deals[at] = append(sim.deals[at], c); len(sim.deals[at]) > 1 && len(sim.wiped) == 0 && !sim.restored {
		sim.t.Fatalf("one configuration per rack and epoch: epoch %d was dealt twice", c.Epoch)
	}
}

func addSled(m map[epochOf][]wire.Baseboard, at epochOf, b wire.Baseboard) {
	if !slices.Contains(m[at], b) {
		m[at] = append(m[at], b)
	}
}

// checkBegin verifies the result of a start or initialize request.
func (sim *simulation) checkBegin(before *Record, q *Request, out startResult, changed bool, err error) {
	sim.t.Helper()
	sim.countCode(err)
	if err != nil {
		return
	}
	if before.Exists() && !changed && (out.ID != before.ID || out.Generation != before.Accepted) {
		sim.t.Fatalf("a repeated start must return the first result: %+v of %s", out, encodeRecord(before))
	}
	if out.ID != sim.rec.ID || out.Generation != sim.rec.Accepted || sim.configs[out.Generation] == nil ||
		!rackconfig.Same(sim.configs[out.Generation], q.Join.RackNetworkConfig) {
		sim.t.Fatalf("an accepted config is stored under its generation: %+v", out)
	}
	if before.Exists() && q.Config == 0 && out.Generation != before.Accepted {
		sim.t.Fatalf("a membership-only change keeps the generation: %d after %d", out.Generation, before.Accepted)
	}
}

// checkComplete verifies the result of a complete request.
func (sim *simulation) checkComplete(before *Record, changed, done bool, generation uint64, err error) {
	sim.t.Helper()
	sim.countCode(err)
	if before.Exists() && before.Kind == ByJoin && !before.Resetting && !before.Joined() && before.State != Failed && before.Written != 0 && before.Accepted > before.Written {
		if e, ok := errors.AsType[*wire.Error](err); !ok || e.Code != wire.MultirackJoinPendingConfigUpdate {
			sim.t.Fatalf("complete must be refused while an accepted config is unwritten: %v of %s", err, encodeRecord(before))
		}
	}
	if err != nil && changed {
		sim.t.Fatalf("a refused complete request changed the record")
	}
	if !done || sim.rec.Turn > 0 || sim.restored {
		return
	}
	if sim.rec.State != Completed || generation != sim.rec.Accepted {
		sim.t.Fatalf("complete returned %d of %s", generation, encodeRecord(sim.rec))
	}
	if sim.rec.Resetting { // sleds are erasing their state, and a late share may still reach them
		return
	}
	for _, b := range sim.rec.Peers {
		s := sim.sleds[b]
		if sim.wiped[b] == 0 && s.rackID == sim.rec.RackID && (s.generation != generation || !rackconfig.Same(s.network, sim.configs[generation])) {
			sim.t.Fatalf("complete returned %d and %s has %d", generation, b, s.generation)
		}
	}
}

func (sim *simulation) countCode(err error) {
	if e, ok := errors.AsType[*wire.Error](err); ok {
		sim.seen[string(e.Code)]++
	}
}
