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

// history records the events of a simulation, against which the invariants are checked. An epoch is
// one distribution of key shares: a coordinating sled deals them, and every sled prepares (stores)
// and then commits its share.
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
	check func(l *history, before, after *Record) string
}

// invariants must hold between consecutive versions of a rack's record. Each check describes the
// violation, or returns "". The first four also apply after the join.
var invariants = []invariant{
	{"one configuration per rack and epoch", func(l *history, before, after *Record) string {
		if before.Config != nil && after.Config != nil && before.Config.Epoch == after.Config.Epoch && !before.Config.Equal(*after.Config) {
			return fmt.Sprintf("the configuration of epoch %d changed", after.Config.Epoch)
		}
		if c := after.Config; c != nil {
			if c.Epoch != after.Epoch || c.RackID != after.RackID || c.Coordinator != *after.Coordinator || !slices.Equal(c.Baseboards(), after.Peers) {
				return "the configuration is not the record's"
			}
			deals := l.deals[epochOf{c.RackID, c.Epoch}]
			if !slices.ContainsFunc(deals, func(d *quorum.Configuration) bool { return d.Equal(*c) }) {
				return "nobody made this configuration"
			}
		}
		return ""
	}},
	{"epochs only rise", func(_ *history, before, after *Record) string {
		if after.Epoch < before.Epoch || lastCommitted(after) < lastCommitted(before) || lastCommitted(after) > after.Epoch {
			return fmt.Sprintf("from %d (committed %d) to %d (%d)", before.Epoch, lastCommitted(before), after.Epoch, lastCommitted(after))
		}
		if after.Epoch == before.Epoch && before.Coordinator != nil && after.Coordinator != nil && *before.Coordinator != *after.Coordinator {
			return "an epoch got another coordinator"
		}
		return ""
	}},
	{"generations only rise", func(_ *history, before, after *Record) string {
		if after.Accepted < before.Accepted || after.Written < before.Written || after.Written > after.Accepted {
			return fmt.Sprintf("from %d (written %d) to %d (%d)", before.Accepted, before.Written, after.Accepted, after.Written)
		}
		return ""
	}},
	{"members only by commit", func(l *history, _, after *Record) string {
		at := epochOf{after.RackID, after.Epoch}
		for _, b := range after.Committed {
			if !slices.Contains(l.commits[at], b) {
				return b.String() + " shows as committed and is not"
			}
		}
		for _, b := range after.Acked {
			if !slices.Contains(l.acks[at], b) {
				return b.String() + " shows as prepared and is not"
			}
		}
		return ""
	}},
	{"a superseded epoch has been committed by threshold + tolerance", func(l *history, before, after *Record) string {
		if lastCommitted(after) == lastCommitted(before) {
			return ""
		}
		c := l.deals[epochOf{after.RackID, lastCommitted(after)}]
		if n := len(l.commits[epochOf{after.RackID, lastCommitted(after)}]); n < c[0].Threshold+quorum.Tolerance(len(c[0].Members)) {
			return fmt.Sprintf("by %d only", n)
		}
		return ""
	}},
	{"sealed after complete", func(_ *history, before, after *Record) string {
		if before.Sealed && (!after.Sealed || after.Accepted != before.Accepted || after.RackSubnet != before.RackSubnet) {
			return "a sealed join took another config"
		}
		if len(before.Sleds) > 0 && !slices.Equal(after.Peers, before.Peers) {
			return "a start request changed the sleds after all had committed"
		}
		if before.Completed != nil && (after.Completed == nil || *after.Completed != *before.Completed || after.State != Completed) {
			return "what was completed changed"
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
	{"a state has what belongs to it", func(_ *history, _, after *Record) string {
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
				return "nobody is missing: a replica of an older version would ask nobody, and leave the rack"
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
			return "the end of the other kind"
		}
		return ""
	}},
	{"every sled that was asked to join is known for reset, unless it never responded", func(_ *history, before, after *Record) string {
		if len(subtract(subtract(before.Known, subtract(before.Unseen, before.Acked)), after.Known)) > 0 || after.State != Requested && after.State != Starting && after.Epoch > 0 &&
			after.State != InvalidMembershipSize && after.State != Failed && len(subtract(after.Peers, after.Known)) > 0 {
			return "known are " + names(after.Known)
		}
		return ""
	}},
	{"a rack stays what it is", func(_ *history, before, after *Record) string {
		if before.Exists() && (after.ID != before.ID || after.RackID != before.RackID || after.Kind != before.Kind) {
			return "its ids changed"
		}
		if before.State == Failed && after.State != Failed || before.State == Initialized && after.State != Initialized {
			return "it left its end"
		}
		return ""
	}},
}

// recordLoss records that a sled was wiped.
func (l *history) recordLoss(b wire.Baseboard) {
	l.losses++
	l.wiped[b] = l.losses
}

// checkNoLostSled verifies that a join did not finish with a sled that was wiped before the final
// round r began.
func (w *simulation) checkNoLostSled(r *round) {
	w.t.Helper()
	if r.base.State != ConfiguringNetwork || r.base.Joined() || w.restored {
		return
	}
	for _, b := range w.rec.Peers {
		if at := w.wiped[b]; at == 0 || at > r.losses || w.sleds[b].committed == w.rec.Epoch {
			continue
		}
		if w.rec.State != ConfiguringNetwork && w.rec.State != Failed {
			w.t.Fatalf("no rack is done over a lost store: %s had lost its own\n%s", b, encodeRecord(w.rec))
		}
		w.seen["a lost store held it up"]++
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
func (w *simulation) checkWrite(before, after *Record, encoded string) {
	w.t.Helper()
	w.writes++
	w.seen[string(after.State)]++
	if lastCommitted(after) > lastCommitted(before) && after.State == Requested {
		w.seen["an epoch followed one that was being committed"]++
	}
	if after.State == Starting && (before.State == Reconfiguring || before.State == Preparing) {
		w.seen["another took over"]++
	}
	applicable := invariants
	switch {
	case w.restored: // the record has lost part of the history
		applicable = nil
	case w.rescued:
		applicable = slices.Concat(invariants[:2], invariants[3:4], changeInvariants[1:])
	case before.Joined():
		applicable = slices.Concat(invariants[:4], changeInvariants)
	}
	for _, i := range applicable {
		if wrong := i.check(&w.history, before, after); wrong != "" {
			w.t.Fatalf("%s: %s\nwas %s\nis  %s", i.name, wrong, encodeRecord(before), encoded)
		}
	}
	back, err := decodeRecord([]byte(encoded))
	if err != nil || string(encodeRecord(back)) != encoded {
		w.t.Fatalf("a record is not read as it was written: %v\n%s", err, encoded)
	}
	if _, err := json.Marshal(Describe("r1", after)); err != nil {
		w.t.Fatalf("encode status: %v", err)
	}
}

// checkSent verifies that a request to a sled matches the stored record base and is not sent too
// early.
func (w *simulation) checkSent(base *Record, a SledRequest) {
	w.t.Helper()
	if w.restored {
		return
	}
	at := epochOf{base.RackID, base.Epoch}
	switch b := a.Body.(type) {
	case quorum.Reconfigure:
		if b.Epoch != base.Epoch || !slices.Contains(base.Known, a.To) {
			w.t.Fatalf("saved before sent: epoch %d", b.Epoch)
		}
	case quorum.Commit:
		if without := subtract(base.Config.Baseboards(), w.acks[at]); b.Epoch != base.Epoch || len(without) > 0 {
			w.t.Fatalf("every member acks its prepare before the first commit: %s had not", names(without))
		}
		if !w.fullyAcked[at] {
			w.t.Fatalf("every member has all keys before the first commit: the coordinator never had the acks of all")
		}
	case startRequest:
		if without := subtract(base.Peers, w.commits[at]); len(without) > 0 {
			w.t.Fatalf("every member commits before the first start: %s had not", names(without))
		}
		i := slices.IndexFunc(base.Sleds, func(s Sled) bool { return s.Baseboard == a.To })
		if i < 0 || base.Sleds[i].ID != b.Body.ID || base.Sleds[i].Subnet != b.Body.Subnet || b.Body.RackID != base.RackID {
			w.t.Fatalf("ids and subnets are fixed before the first start: sent %+v", b)
		}
	}
}

// recordSuccess records a request that a sled executed successfully.
func (w *simulation) recordSuccess(s *modelSled, body any) {
	switch b := body.(type) {
	case quorum.Commit:
		addSled(w.commits, epochOf{b.RackID, b.Epoch}, s.board)
	case wire.SledNetworkConfig:
		if s.generation != b.Generation {
			w.t.Fatalf("%s took generation %d and has %d", s.board, b.Generation, s.generation)
		}
	}
}

func (w *simulation) recordPrepare(b wire.Baseboard, c *quorum.Configuration) {
	addSled(w.acks, epochOf{c.RackID, c.Epoch}, b)
}

func (w *simulation) recordDeal(c *quorum.Configuration) {
	w.t.Helper()
	at := epochOf{c.RackID, c.Epoch}
	if w.deals[at] = append(w.deals[at], c); len(w.deals[at]) > 1 && len(w.wiped) == 0 && !w.restored {
		w.t.Fatalf("one configuration per rack and epoch: epoch %d was dealt twice", c.Epoch)
	}
}

func addSled(m map[epochOf][]wire.Baseboard, at epochOf, b wire.Baseboard) {
	if !slices.Contains(m[at], b) {
		m[at] = append(m[at], b)
	}
}

// checkBegin verifies the result of a start or initialize request.
func (w *simulation) checkBegin(before *Record, q *Request, out startResult, changed bool, err error) {
	w.t.Helper()
	w.countCode(err)
	if err != nil {
		return
	}
	if before.Exists() && !changed && (out.ID != before.ID || out.Generation != before.Accepted) {
		w.t.Fatalf("an equal start is the first one: %+v of %s", out, encodeRecord(before))
	}
	if out.ID != w.rec.ID || out.Generation != w.rec.Accepted || w.configs[out.Generation] == nil ||
		!rackconfig.Same(w.configs[out.Generation], q.Join.RackNetworkConfig) {
		w.t.Fatalf("an accepted config is stored under its generation: %+v", out)
	}
	if before.Exists() && q.Config == 0 && out.Generation != before.Accepted {
		w.t.Fatalf("a membership-only change keeps the generation: %d after %d", out.Generation, before.Accepted)
	}
}

// checkComplete verifies the result of a complete request.
func (w *simulation) checkComplete(before *Record, changed, done bool, generation uint64, err error) {
	w.t.Helper()
	w.countCode(err)
	if before.Exists() && before.Kind == ByJoin && !before.Resetting && !before.Joined() && before.State != Failed && before.Written != 0 && before.Accepted > before.Written {
		if e, ok := errors.AsType[*wire.Error](err); !ok || e.Code != wire.MultirackJoinPendingConfigUpdate {
			w.t.Fatalf("an accepted config is either written or refused to complete: %v of %s", err, encodeRecord(before))
		}
	}
	if err != nil && changed {
		w.t.Fatalf("a refused complete seals nothing")
	}
	if !done || w.rec.Turn > 0 || w.restored {
		return
	}
	if w.rec.State != Completed || generation != w.rec.Accepted {
		w.t.Fatalf("complete answered %d of %s", generation, encodeRecord(w.rec))
	}
	if w.rec.Resetting { // sleds are erasing their state, and a late share may still reach them
		return
	}
	for _, b := range w.rec.Peers {
		s := w.sleds[b]
		if w.wiped[b] == 0 && s.rackID == w.rec.RackID && (s.generation != generation || !rackconfig.Same(s.network, w.configs[generation])) {
			w.t.Fatalf("complete answered %d and %s has %d", generation, b, s.generation)
		}
	}
}

func (w *simulation) countCode(err error) {
	if e, ok := errors.AsType[*wire.Error](err); ok {
		w.seen[string(e.Code)]++
	}
}
