package machine

import (
	"maps"
	"reflect"
	"slices"
	"time"

	"muster/functions/join/quorum"
	"muster/functions/join/rackconfig"
	"muster/wire"
)

// modelSled is an in-memory model of a sled. It follows the protocol rules of package edge/sled,
// without networking, disk or cryptography. Its state survives a restart.
type modelSled struct {
	board  wire.Baseboard
	silent bool           // neither replies nor sends
	dead   bool           // permanently silent
	broken map[string]int // number of requests still to fail, by op
	text   func() string  // generates the error text of those failures; nil for a fixed text

	key        int // exchange key; wipe changes it, which invalidates shares in flight
	rackID     string
	configs    map[uint64]*quorum.Configuration // prepared epochs
	committed  uint64                           // last committed epoch
	commits    map[uint64]bool                  // all committed epochs
	task       *coordination                    // nil unless the sled is a coordinator
	started    *wire.StartSledBody
	generation uint64 // of network
	network    *wire.RackNetworkConfig
	trial      *wire.SledTrial // set while network awaits confirmation
	rolledBack uint64          // last generation that was rolled back
	old        bool            // runs an older release without network trials
}

// coordination is a sled's task of distributing the key shares of one epoch.
type coordination struct {
	request quorum.Reconfigure
	config  *quorum.Configuration // nil until created
	ended   bool                  // a member has a newer epoch
	acked   []wire.Baseboard
}

func newModelSled(b wire.Baseboard) *modelSled {
	return &modelSled{board: b, broken: map[string]int{}, configs: map[uint64]*quorum.Configuration{}, commits: map[uint64]bool{}}
}

// wipe erases the sled's stored state, and keeps its ID and injected faults.
func (s *modelSled) wipe() {
	fresh := newModelSled(s.board)
	fresh.dead, fresh.silent, fresh.broken, fresh.text, fresh.key = s.dead, s.silent, s.broken, s.text, s.key+1
	*s = *fresh
}

// restart rolls back any network trial and drops the acks that the sled collected as coordinator.
func (s *modelSled) restart() {
	s.rollBack()
	if s.task != nil {
		s.task = &coordination{request: s.task.request, config: s.task.config, ended: s.task.ended}
	}
}

// clean reports whether the sled has no rack state.
func (s *modelSled) clean() bool {
	return s.rackID == "" && len(s.configs) == 0 && s.committed == 0 && s.task == nil && s.started == nil && s.generation == 0
}

// highest returns the highest epoch that the sled has prepared or coordinates.
func (s *modelSled) highest() (epoch uint64) {
	for e := range s.configs {
		epoch = max(epoch, e)
	}
	if s.task != nil {
		epoch = max(epoch, s.task.request.Epoch)
	}
	return epoch
}

func (s *modelSled) foreign(rackID string) bool { return s.rackID != "" && s.rackID != rackID }

// answer executes a request and returns the reply.
func (s *modelSled) answer(sim *simulation, op string, body any) SledReply {
	sim.tick()
	out := SledReply{From: s.board, Op: op}
	if s.broken[op] > 0 {
		s.broken[op]--
		text := "it is broken"
		if s.text != nil {
			text = s.text()
		}
		out.Err = wire.Errorf(wire.Internal, "%s", text)
		return out
	}
	switch b := body.(type) {
	case nil:
		if out.Identity = s.identity(); op == wire.SledRackState {
			out.State = s.rackState()
		}
	case recommit:
		out.Err = s.recommit(b)
	case wire.SledEpoch:
		out.Status, out.Err = s.status(b)
	case quorum.Reconfigure:
		out.Err = s.reconfigure(b)
	case quorum.Commit:
		out.Err = s.commit(b)
	case startRequest:
		out.Err = s.start(b)
	case wire.SledNetworkConfig:
		out.Err = s.configure(b, sim.now)
	case wire.SledForget:
		out.Err = s.reset(b)
	default:
		sim.t.Fatalf("a sled was asked %s with %T", op, body)
	}
	if out.Err != nil && out.Err.Code == wire.EpochConflict {
		sim.conflicts++
	}
	return out
}

func (s *modelSled) identity() *wire.Identity {
	id := &wire.Identity{Baseboard: s.board, Started: s.started != nil, NetworkGeneration: s.generation}
	if s.rackID != "" {
		id.RackID = new(s.rackID)
	}
	if len(s.configs) > 0 {
		id.PreparedEpoch = new(slices.Max(slices.Collect(maps.Keys(s.configs))))
	}
	if s.started != nil {
		id.SledID = s.started.ID
	}
	if id.ConfirmedGeneration, id.TriedGeneration = s.confirmed().Generation, s.rolledBack; s.trial != nil {
		id.TriedGeneration = s.generation
	}
	if s.committed > 0 {
		id.CommittedEpoch = new(s.committed)
	}
	return id
}

// confirmed returns the newest config that is not on trial.
func (s *modelSled) confirmed() wire.RackNetwork {
	if s.trial != nil {
		return s.trial.Back
	}
	return wire.RackNetwork{Generation: s.generation, Config: s.network}
}

func (s *modelSled) rackState() *quorum.RackState {
	state := &quorum.RackState{Identity: *s.identity(), HighestEpoch: s.highest(), Start: s.started}
	for _, e := range slices.Sorted(maps.Keys(s.configs)) {
		state.Epochs = append(state.Epochs, quorum.HeldEpoch{Config: *s.configs[e], Committed: s.commits[e]})
	}
	if n := s.confirmed(); n.Config != nil {
		state.Network = &n
	}
	return state
}

func (s *modelSled) reconfigure(m quorum.Reconfigure) *wire.Error {
	last := uint64(0)
	if m.LastCommittedEpoch != nil {
		last = *m.LastCommittedEpoch
	}
	switch highest := s.highest(); {
	case quorum.CheckEpoch("epoch", m.Epoch) != nil, quorum.CheckMembers("members", m.Members) != nil,
		quorum.CheckThreshold("threshold", m.Threshold, len(m.Members)) != nil, m.LastCommittedEpoch != nil && (last < 1 || last >= m.Epoch):
		return wire.Invalid("", "invalid quorum")
	case s.foreign(m.RackID):
		return wire.Errorf(wire.WrongRack, "in another rack")
	case !slices.Contains(m.Members, s.board):
		return wire.Errorf(wire.NotMember, "not a member")
	case m.Epoch < highest:
		return wire.Errorf(wire.StaleEpoch, "there is a higher epoch")
	case m.Epoch == highest && s.task != nil && reflect.DeepEqual(s.task.request, m):
		return nil
	case m.Epoch == highest:
		return wire.Errorf(wire.EpochConflict, "this epoch has another content here")
	case s.committed != 0 && last != s.committed:
		return wire.Errorf(wire.LastCommittedEpochMismatch, "committed epoch %d", s.committed)
	case last != 0 && s.configs[last] == nil:
		return wire.Errorf(wire.LastCommittedEpochMismatch, "has no part in epoch %d", last)
	}
	s.rackID, s.task = m.RackID, &coordination{request: m}
	return nil
}

func (s *modelSled) status(of wire.SledEpoch) (*quorum.CoordinatorStatus, *wire.Error) {
	switch {
	case s.task == nil, s.task.ended, s.task.request.RackID != of.RackID, s.task.request.Epoch != of.Epoch:
		return nil, wire.Errorf(wire.NotCoordinator, "coordinates nothing")
	case s.task.config == nil:
		return nil, wire.Errorf(wire.Busy, "the configuration is not made yet")
	}
	return &quorum.CoordinatorStatus{Config: *s.task.config, AckedPrepares: slices.Clone(s.task.acked)}, nil
}

func (s *modelSled) prepare(c *quorum.Configuration, key int) *wire.Error {
	held := s.configs[c.Epoch]
	switch {
	case s.broken[wire.SledPrepare] > 0:
		s.broken[wire.SledPrepare]--
		return wire.Errorf(wire.Internal, "no space left")
	case c.Validate() != nil:
		return wire.Invalid("config", "not valid")
	case s.foreign(c.RackID):
		return wire.Errorf(wire.WrongRack, "in another rack")
	case !slices.Contains(c.Baseboards(), s.board):
		return wire.Errorf(wire.NotMember, "not a member")
	case c.Epoch < s.highest():
		return wire.Errorf(wire.StaleEpoch, "there is a higher epoch")
	case held != nil && held.Equal(*c):
		return nil
	case held != nil, s.task != nil && s.task.request.Epoch == c.Epoch && s.task.config != c:
		return wire.Errorf(wire.EpochConflict, "has another configuration of this epoch")
	case s.committed != 0 && c.EncryptedRackSecrets == nil:
		return wire.Errorf(wire.LastCommittedEpochMismatch, "committed epoch %d", s.committed)
	case key != s.key:
		return wire.Errorf(wire.ShareMismatch, "the share is sealed to another key")
	}
	s.rackID, s.configs[c.Epoch] = c.RackID, c
	if s.task != nil && s.task.request.Epoch < c.Epoch {
		s.task = nil
	}
	return nil
}

func (s *modelSled) commit(m quorum.Commit) *wire.Error {
	switch {
	case s.foreign(m.RackID):
		return wire.Errorf(wire.WrongRack, "in another rack")
	case s.commits[m.Epoch]:
		return nil
	case m.Epoch < s.highest():
		return wire.Errorf(wire.StaleEpoch, "there is a higher epoch")
	case s.configs[m.Epoch] == nil:
		return wire.Errorf(wire.NotPrepared, "not prepared")
	}
	s.markCommitted(m.Epoch)
	return nil
}

func (s *modelSled) markCommitted(epoch uint64) {
	s.committed, s.commits[epoch] = epoch, true
	maps.DeleteFunc(s.configs, func(e uint64, _ *quorum.Configuration) bool { return e < epoch && !s.commits[e] })
}

func (s *modelSled) recommit(m recommit) *wire.Error {
	switch {
	case s.foreign(m.RackID):
		return wire.Errorf(wire.WrongRack, "in another rack")
	case s.committed == m.Epoch, s.committed < m.Epoch && s.configs[m.Epoch] == nil:
		return nil
	case s.committed != m.last:
		return wire.Errorf(wire.StaleEpoch, "has committed another epoch")
	}
	maps.DeleteFunc(s.commits, func(e uint64, _ bool) bool { return e > m.Epoch })
	if s.committed = slices.Max(append(slices.Collect(maps.Keys(s.commits)), 0)); s.configs[m.Epoch] != nil {
		s.markCommitted(m.Epoch)
	}
	return nil
}

// givesShare reports whether the sled gives its share of c to the requester. It commits c if only
// the requester has.
func (s *modelSled) givesShare(sim *simulation, c *quorum.Configuration, requester *modelSled) bool {
	if s.silent || s.configs[c.Epoch] != c {
		return false
	}
	if c.Epoch > s.committed && requester.commits[c.Epoch] {
		s.markCommitted(c.Epoch)
		sim.recordSuccess(s, quorum.Commit{RackID: c.RackID, Epoch: c.Epoch})
	}
	return s == requester || s.commits[c.Epoch] && slices.Contains(s.configs[s.committed].Baseboards(), requester.board)
}

func (s *modelSled) start(m startRequest) *wire.Error {
	b := m.Body
	switch {
	case s.foreign(b.RackID):
		return wire.Errorf(wire.WrongRack, "in another rack")
	case !s.commits[m.epoch]:
		return wire.Errorf(wire.NotPrepared, "not committed")
	case s.started != nil && *s.started != b:
		return wire.Errorf(wire.AlreadyStarted, "started as another")
	}
	s.started = &b
	return nil
}

func (s *modelSled) configure(m wire.SledNetworkConfig, now time.Time) *wire.Error {
	switch {
	case s.rackID == "":
		return wire.Errorf(wire.NotPrepared, "of no rack")
	case s.foreign(m.RackID):
		return wire.Errorf(wire.WrongRack, "in another rack")
	case !s.commits[m.Epoch]:
		return wire.Errorf(wire.NotPrepared, "not committed")
	case m.Generation < s.generation:
		return wire.Errorf(wire.StaleGeneration, "has generation %d", s.generation)
	case m.Generation == s.generation && !rackconfig.Same(m.Config, s.network):
		return wire.Errorf(wire.GenerationConflict, "has another config of this generation")
	case m.Trial == nil:
	case m.Generation <= s.rolledBack, m.Trial.Until.MS <= now.UnixMilli():
		return wire.Errorf(wire.StaleGeneration, "went back")
	case m.Generation == s.generation:
		return nil
	case m.Trial.Back.Generation < s.confirmed().Generation:
		return wire.Errorf(wire.StaleGeneration, "has a newer config to go back to")
	}
	if s.generation, s.network, s.trial = m.Generation, m.Config, m.Trial; m.Trial == nil && m.Generation >= s.rolledBack {
		s.rolledBack = 0
	}
	return nil
}

func (s *modelSled) reset(m wire.SledForget) *wire.Error {
	if m.Epoch != 0 && s.rackID == m.RackID && s.highest() > m.Epoch {
		return wire.Errorf(wire.StaleEpoch, "there is a higher epoch")
	}
	if s.foreign(m.RackID) {
		return wire.Errorf(wire.WrongRack, "in another rack")
	}
	s.wipe()
	return nil
}
