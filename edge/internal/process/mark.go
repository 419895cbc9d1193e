package process

import (
	"fmt"
	"os"
	"strings"
)

// AgentMarkVar is the environment variable that holds the [Mark] of an agent.
const AgentMarkVar = "MUSTER_MARK"

// Mark is the value of an environment variable that Muster sets on a process that it starts.
// Descendants inherit the variable, so a restarted Muster can find them without any file on disk.
//
// A mark is five words separated by spaces: Owner, the two words of Detail, and the pid and start
// time of Leader. The format must not change, because marked processes survive upgrades.
type Mark struct {
	Owner  string    // the Muster instance that started the process
	Detail [2]string // defined by the owner; for an agent, its name and the hash of its config
	Leader ID        // the process that the owner started; zero if the mark has only three words
}

// String returns the value of the environment variable.
func (m Mark) String() string {
	return fmt.Sprintf("%s %s %s %d %d", m.Owner, m.Detail[0], m.Detail[1], m.Leader.PID, m.Leader.Started)
}

// Env is the environment of a process, as NAME=value entries.
type Env []string

// ReadEnv returns the environment with which a process executed its current program. The result has
// no variables if the process has exited or belongs to another user.
func ReadEnv(pid int) Env {
	text, _ := os.ReadFile(File(pid, "environ"))
	return strings.Split(string(text), "\x00")
}

// Get returns the value of a variable, or "" if it is not set.
func (e Env) Get(name string) string {
	for _, entry := range e {
		if value, ok := strings.CutPrefix(entry, name+"="); ok {
			return value
		}
	}
	return ""
}

// Mark parses the named variable. It returns the zero Mark if the variable is missing or malformed.
func (e Env) Mark(name string) Mark {
	words := strings.SplitN(e.Get(name), " ", 4)
	var leader ID
	if len(words) < 3 {
		return Mark{}
	} else if len(words) == 4 {
		if _, err := fmt.Sscanln(words[3], &leader.PID, &leader.Started); err != nil {
			return Mark{}
		}
	}
	return Mark{words[0], [2]string(words[1:3]), leader}
}

// Marked is a process that carries a mark.
type Marked struct {
	Stat
	Mark Mark
	Env  Env
}

// FindMarked returns the processes in which the environment variable with the given name holds a
// mark of the given owner.
func FindMarked(name, owner string) (found []Marked, _ error) {
	pids, err := listPIDs()
	for _, pid := range pids {
		env := ReadEnv(pid)
		if mark := env.Mark(name); mark.Owner == owner && mark != (Mark{}) {
			if s, err := ReadStat(pid); err == nil {
				found = append(found, Marked{s, mark, env})
			}
		}
	}
	return found, err
}

// tagBase makes every tag far larger than any resource limit that an operator would set, so that
// the two cannot be confused.
const tagBase = 1 << 62

// tag encodes id as a number that identifies the process's descendants when their mark is
// unreadable: nginx and Redis overwrite their environment to set a process title, and `env -i`
// clears it. [ID.SetTag] stores the tag as the soft RLIMIT_LOCKS, which all descendants inherit and
// Linux does not enforce. The low 22 bits are enough for any pid.
func (id ID) tag() uint64 { return tagBase | id.Started<<22 | uint64(id.PID) }
