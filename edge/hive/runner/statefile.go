package runner

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/go-json-experiment/json"

	"muster/edge/internal/process"
	"muster/wire"
)

// savedState is the contents of an agent's state file, from which a restarted hive adopts the
// agent. The file exists as long as the agent's directory does.
type savedState struct {
	// Revision is a revision of the hive's declaration that contained this agent. It tells the
	// agent's data from that of a later agent with the same name.
	Revision uint64 `json:"revision"`

	// The remaining fields describe the current run (one execution of the agent's program), and are
	// zero if the agent has no processes.
	BootID string     `json:"boot,omitzero"`  // the kernel's boot id
	Leader process.ID `json:"first,omitzero"` // the main process
	// hash of the config's JSON as written; loadStates may substitute the hash in MUSTER_MARK
	TextHash  string    `json:"program,omitzero"`
	Hash      string    `json:"value,omitzero"` // hash of the config's canonical JSON; older releases omit it
	StartedAt time.Time `json:"began,omitzero"`
	LogOffset int64     `json:"output,omitzero"`  // where this run's output starts in the log
	KillAt    time.Time `json:"kill_at,omitzero"` // when to send SIGKILL; set once a stop has begun
	TermSent  bool      `json:"told,omitzero"`    // the stop signal was sent; many programs abort on a second one

	Address string `json:"address,omitzero"` // addressHash of the run's MUSTER_ADDRESS; older releases omit it

	// The field "stop" of the run's config, which the config of a later Request may lack.
	StopSignal    string `json:"stop_signal,omitzero"`
	StopTimeoutMS int64  `json:"stop_timeout_ms,omitzero"`
}

// stateFileSize is the size to which every state file is padded. The file is overwritten in place
// with a single write, which killing the hive cannot tear and which needs no new space on a full
// disk. The file is not synced: a host crash that loses the write also ends the agent's processes.
const stateFileSize = 512

func (state savedState) write(file string) error {
	text, err := json.Marshal(state)
	if err != nil {
		return err
	}
	f, err := openForWriting(file, 0)
	if err != nil {
		return err
	}
	if _, err = fmt.Fprintf(f, "%-*s\n", stateFileSize-1, text); err == nil {
		err = f.Truncate(stateFileSize)
	}
	return errors.Join(err, f.Close())
}

// openForWriting opens a file for writing, creating it and its directory if necessary.
func openForWriting(file string, flags int) (*os.File, error) {
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return nil, err
	}
	return os.OpenFile(file, os.O_CREATE|os.O_WRONLY|flags, 0o600)
}

func readStateFile(file string) (state savedState, err error) {
	text, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(bytes.TrimSpace(text), &state)
	}
	if err != nil {
		return savedState{}, err
	}
	return state, nil
}

// loadStates returns the saved state of each agent, by name. If a state file is missing or damaged,
// or names a main process that has exited, the state is rebuilt from the mark of running processes.
// The mark is the environment variable MUSTER_MARK, which an agent's processes inherit. It holds
// the agent's name, its config's hash and the ID of its main process.
//
// The second result lists each agent's marked processes. They include daemons from earlier runs of
// the agent, which older Muster releases did not stop.
func (r *Runner) loadStates() (map[string]savedState, map[string][]process.ID, error) {
	files, err := os.ReadDir(filepath.Join(r.Dir, stateDir))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, nil, err
	}
	states := map[string]savedState{}
	for _, f := range files {
		name, ok := strings.CutSuffix(f.Name(), ".json")
		if !ok || !wire.ValidName(name) {
			continue
		}
		state, err := readStateFile(r.stateFile(name))
		if err != nil {
			r.Log.Warn("the agent's state file is damaged; finding its processes by MUSTER_MARK", "agent", name, "cause", err)
		}
		if state.BootID != r.bootID || state.Leader.PID <= 1 {
			state = savedState{Revision: state.Revision}
		}
		states[name] = state
	}
	marked := map[string][]process.ID{}
	found, err := process.FindMarked(process.AgentMarkVar, r.owner)
	for _, p := range found {
		name, hash, leader := p.Mark.Detail[0], p.Mark.Detail[1], p.Mark.Leader
		if !wire.ValidName(name) || leader.PID <= 1 || p.PID == os.Getpid() {
			continue
		}
		marked[name] = append(marked[name], p.ID)
		// A mark replaces the saved state only if the saved main process has exited or none was
		// saved. Any process can copy a mark, so p must also be in the session of leader, the main
		// process that the mark names. That check is waived if no main process was saved and leader
		// has exited.
		state := states[name]
		if state.Leader != leader && state.Leader.Gone() && (p.Session == leader.PID || state.Leader.PID == 0 && leader.Gone()) {
			states[name] = savedState{Revision: state.Revision, BootID: r.bootID, Leader: leader, TextHash: hash, StartedAt: time.Now()}
		}
	}
	return states, marked, err
}
