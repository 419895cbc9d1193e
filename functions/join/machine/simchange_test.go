package machine

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"muster/functions/join/rackconfig"
	"muster/wire"
)

// rollBack ends the sled's network trial, if any, and restores the confirmed config.
func (s *modelSled) rollBack() {
	if t := s.trial; t != nil {
		s.rolledBack, s.generation, s.network, s.trial = s.generation, t.Back.Generation, t.Back.Config, nil
	}
}

// tick rolls back the expired trials of all sleds, including silent ones.
func (sim *simulation) tick() {
	for _, s := range sim.sleds {
		if s.trial != nil && s.trial.Until.MS <= sim.now.UnixMilli() {
			s.rollBack()
		}
	}
}

// identityWithClock returns a sled's identity, with its clock unless the sled runs an older
// release.
func (sim *simulation) identityWithClock(b wire.Baseboard) *wire.Identity {
	id := sim.sleds[b].identity()
	if !sim.sleds[b].old {
		id.Clock = &wire.SledClock{MS: sim.now.UnixMilli()}
	}
	return id
}

func (sim *simulation) identities() []SledReply {
	return sim.ask(sim.rec, sim.rec.Participants(), wire.SledIdentity)
}

// ask returns the replies of the given sleds, and of all others that announce the rack of r.
func (sim *simulation) ask(r *Record, sleds []wire.Baseboard, op string) (all []SledReply) {
	for _, b := range sim.boards() {
		switch s := sim.sleds[b]; {
		case s.silent && slices.Contains(sleds, b):
			all = append(all, Silent(SledRequest{To: b, Op: op}))
		case !s.silent && (slices.Contains(sleds, b) || r.Exists() && s.rackID == r.RackID):
			a := s.answer(sim, op, nil)
			a.Identity = sim.identityWithClock(b)
			all = append(all, a)
		}
	}
	return all
}

// members collects the sleds' identities for a members request. It returns a function that applies
// the request, so that a test can run other events in between.
func (sim *simulation) members(peers []wire.Baseboard) func() (bool, error) {
	base, replies := sim.rec, sim.identities()
	peers = slices.SortedFunc(slices.Values(peers), wire.Baseboard.Compare)
	return func() (bool, error) {
		return sim.update(func(doc *Record) (bool, error) {
			changed, err := doc.SetMembers(base, peers, replies, sim.now)
			sim.rescued = sim.rescued || changed && !doc.Joined()
			return changed, err
		})
	}
}

func (sim *simulation) configure(c *wire.RackNetworkConfig, within time.Duration) (bool, error) {
	if err := sim.rec.At(sim.now).Behind(sim.identities()); err != nil {
		return false, err
	}
	if err := CheckTrialSupport(sim.identities()); err != nil && within > 0 {
		return false, err
	}
	base, generation := sim.rec.At(sim.now), uint64(0)
	if !rackconfig.Same(c, sim.configs[base.CurrentGeneration()]) {
		for generation = base.HighestGeneration() + 1; sim.restored && sim.configs[generation] != nil; generation++ {
		}
	}
	changed, err := sim.update(func(doc *Record) (bool, error) { return doc.Configure(base, generation, within, sim.now) })
	if changed && generation != 0 {
		if sim.configs[generation] != nil {
			sim.t.Fatalf("generation %d is used again", generation)
		}
		sim.configs[generation], sim.backups[len(sim.backups)-1].configs[generation] = c, c
	}
	return changed, err
}

func (sim *simulation) confirm(generation uint64) (bool, error) {
	return sim.update(func(doc *Record) (bool, error) { return doc.Confirm(generation, sim.now) })
}

// announce simulates sled discovery for one sled: a removed sled is ordered to erase its state. A
// duplicate of the order stays in flight.
func (sim *simulation) announce(s *modelSled) {
	base := sim.rec
	if s.silent || !base.Stray(s.board) || base.Behind(sim.identities()) != nil {
		return
	}
	r := &round{base: base, requests: base.ResetRequests([]wire.Baseboard{s.board}), replies: map[int]SledReply{}}
	sim.inFlight = append(sim.inFlight, &message{to: s.board, round: r, body: r.requests[0].Body})
	answer := s.answer(sim, wire.SledReset, r.requests[0].Body)
	_, _ = sim.update(func(doc *Record) (bool, error) { return doc.ApplyResets(base, []SledReply{answer}), nil })
}

// doChange runs the story commands that concern changes to a joined rack; see TestStories.
func (s *story) doChange(command string, args []string) string {
	reply := func(changed bool, err error) string {
		if err != nil {
			return code(err)
		}
		return fmt.Sprintf("gen=%d changed=%t", s.rec.CurrentGeneration(), changed)
	}
	switch command {
	case "members":
		return reply(s.members(sledsNamed(args[0]))())
	case "configure":
		within, err := time.ParseDuration(args[1])
		if err != nil {
			s.t.Fatalf("configure: %v", err)
		}
		return reply(s.configure(configNumber(numeral(args[0])), within))
	case "confirm":
		return reply(s.confirm(uint64(numeral(args[0]))))
	case "announce":
		s.announce(s.named(args[0]))
	case "backup":
		s.saved = s.latestBackup()
	case "restore":
		s.restore(s.saved)
	case "adopt":
		return reply(s.adopt(slices.Contains(args, "force")))
	case "observe":
		return s.summarize(s.observe())
	case "old":
		s.named(args[0]).old = true
	case "subnets":
		var out []string
		for _, m := range s.rec.Sleds {
			out = append(out, m.Baseboard.SerialNumber+"="+strings.Split(m.Subnet.Net, ":")[3])
		}
		return strings.Join(out, " ")
	default:
		s.t.Fatalf("unknown command %q", command)
	}
	return ""
}

// changeOf summarizes the fields of a status that describe changes.
func changeOf(st Status) (out []string) {
	if c := st.Change; c != nil {
		out = append(out, c.Kind+":"+c.State, "missing="+names(c.Missing))
		for _, p := range c.Problems {
			out = append(out, fmt.Sprintf("problem(%s)=%q", p.Baseboard.SerialNumber, p.Problem))
		}
	} else if c := st.LastChange; c != nil {
		out = append(out, "last="+c.Kind+":"+c.Outcome)
	}
	if len(st.Expunged) > 0 {
		out = append(out, "expunged="+names(st.Expunged))
	}
	return out
}
