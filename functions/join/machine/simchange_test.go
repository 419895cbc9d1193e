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
func (w *simulation) tick() {
	for _, s := range w.sleds {
		if s.trial != nil && s.trial.Until.MS <= w.now.UnixMilli() {
			s.rollBack()
		}
	}
}

// identityWithClock returns a sled's identity, with its clock unless the sled runs an older
// release.
func (w *simulation) identityWithClock(b wire.Baseboard) *wire.Identity {
	id := w.sleds[b].identity()
	if !w.sleds[b].old {
		id.Clock = &wire.SledClock{MS: w.now.UnixMilli()}
	}
	return id
}

func (w *simulation) identities() []SledReply {
	return w.ask(w.rec, w.rec.Participants(), wire.SledIdentity)
}

// ask returns the replies of the given sleds, and of all others that announce the rack of r.
func (w *simulation) ask(r *Record, sleds []wire.Baseboard, op string) (all []SledReply) {
	for _, b := range w.boards() {
		switch s := w.sleds[b]; {
		case s.silent && slices.Contains(sleds, b):
			all = append(all, Silent(SledRequest{To: b, Op: op}))
		case !s.silent && (slices.Contains(sleds, b) || r.Exists() && s.rackID == r.RackID):
			a := s.answer(w, op, nil)
			a.Identity = w.identityWithClock(b)
			all = append(all, a)
		}
	}
	return all
}

// members collects the sleds' identities for a members request. It returns a function that applies
// the request, so that a test can run other events in between.
func (w *simulation) members(peers []wire.Baseboard) func() (bool, error) {
	base, answers := w.rec, w.identities()
	peers = slices.SortedFunc(slices.Values(peers), wire.Baseboard.Compare)
	return func() (bool, error) {
		return w.update(func(doc *Record) (bool, error) {
			changed, err := doc.SetMembers(base, peers, answers, w.now)
			w.rescued = w.rescued || changed && !doc.Joined()
			return changed, err
		})
	}
}

func (w *simulation) configure(c *wire.RackNetworkConfig, within time.Duration) (bool, error) {
	if err := w.rec.At(w.now).Behind(w.identities()); err != nil {
		return false, err
	}
	if err := CheckTrialSupport(w.identities()); err != nil && within > 0 {
		return false, err
	}
	base, generation := w.rec.At(w.now), uint64(0)
	if !rackconfig.Same(c, w.configs[base.CurrentGeneration()]) {
		for generation = base.HighestGeneration() + 1; w.restored && w.configs[generation] != nil; generation++ {
		}
	}
	changed, err := w.update(func(doc *Record) (bool, error) { return doc.Configure(base, generation, within, w.now) })
	if changed && generation != 0 {
		if w.configs[generation] != nil {
			w.t.Fatalf("generation %d is used again", generation)
		}
		w.configs[generation], w.backups[len(w.backups)-1].configs[generation] = c, c
	}
	return changed, err
}

func (w *simulation) confirm(generation uint64) (bool, error) {
	return w.update(func(doc *Record) (bool, error) { return doc.Confirm(generation, w.now) })
}

// announce simulates sled discovery for one sled: a removed sled is ordered to erase its state. A
// duplicate of the order stays in flight.
func (w *simulation) announce(s *modelSled) {
	base := w.rec
	if s.silent || !base.Stray(s.board) || base.Behind(w.identities()) != nil {
		return
	}
	r := &round{base: base, asks: base.Dismiss([]wire.Baseboard{s.board}), answers: map[int]SledReply{}}
	w.inFlight = append(w.inFlight, &message{to: s.board, round: r, body: r.asks[0].Body})
	answer := s.answer(w, wire.SledReset, r.asks[0].Body)
	_, _ = w.update(func(doc *Record) (bool, error) { return doc.Dismissed(base, []SledReply{answer}), nil })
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
