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

// note is what the next hive process must know of an agent. It is there as long as the agent's folder is.
type note struct {
	Revision uint64 `json:"revision"` // of a declaration that had this agent, and no former one of its name

	Boot    string     `json:"boot,omitzero"` // this and the rest are zero while nothing runs
	First   process.ID `json:"first,omitzero"`
	Program string     `json:"program,omitzero"` // program.textHash, or the hash in the mark
	Value   string     `json:"value,omitzero"`   // program.hash; older hives leave it out
	Began   time.Time  `json:"began,omitzero"`
	Output  int64      `json:"output,omitzero"`  // where in the log this run begins
	KillAt  time.Time  `json:"kill_at,omitzero"` // a stop has begun
	Told    bool       `json:"told,omitzero"`    // SIGTERM was sent: many programs take a second one amiss
}

// noteSize is the size of every note. One write in place is whole whenever the hive is killed, and needs no room on a full disk. It is
// not synced: what takes it back takes the processes, too.
const noteSize = 512

func (n note) write(file string) error {
	text, err := json.Marshal(n)
	if err != nil {
		return err
	}
	f, err := create(file, 0)
	if err != nil {
		return err
	}
	if _, err = fmt.Fprintf(f, "%-*s\n", noteSize-1, text); err == nil {
		err = f.Truncate(noteSize)
	}
	return errors.Join(err, f.Close())
}

// create opens a file for writing, and makes it and its folder if need be.
func create(file string, flags int) (*os.File, error) {
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return nil, err
	}
	return os.OpenFile(file, os.O_CREATE|os.O_WRONLY|flags, 0o600)
}

func readNote(file string) (n note, err error) {
	text, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(bytes.TrimSpace(text), &n)
	}
	if err != nil {
		return note{}, err
	}
	return n, nil
}

// notes reads what earlier processes left, by agent. Where a note is lost or wrong, the marks of what runs take its place.
// It also returns each agent's marked processes, which include daemons that an older hive left
// behind from earlier runs.
func (r *Runner) notes() (map[string]note, map[string][]process.ID, error) {
	files, err := os.ReadDir(filepath.Join(r.Dir, notesDir))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, nil, err
	}
	notes := map[string]note{}
	for _, f := range files {
		name, ok := strings.CutSuffix(f.Name(), ".json")
		if !ok || !wire.ValidName(name) {
			continue
		}
		n, err := readNote(r.noteFile(name))
		if err != nil {
			r.Log.Warn("the note of an agent is damaged; what runs of it is found by its mark", "agent", name, "cause", err)
		}
		if n.Boot != r.boot || n.First.PID <= 1 {
			n = note{Revision: n.Revision}
		}
		notes[name] = n
	}
	marked := map[string][]process.ID{}
	found, err := process.FindMarked(process.AgentMarkVar, r.id)
	for _, p := range found {
		name, hash, leader := p.Mark.Detail[0], p.Mark.Detail[1], p.Mark.Leader
		if !wire.ValidName(name) || leader.PID <= 1 || p.PID == os.Getpid() {
			continue
		}
		marked[name] = append(marked[name], p.ID)
		// Only a process in its session may name a live first process; any process can copy a mark.
		n := notes[name]
		if n.First != leader && n.First.Gone() && (p.Session == leader.PID || n.First.PID == 0 && leader.Gone()) {
			notes[name] = note{Revision: n.Revision, Boot: r.boot, First: leader, Program: hash, Began: time.Now()}
		}
	}
	return notes, marked, err
}
