package hook

import (
	"bytes"
	"fmt"
	"hash/fnv"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Each command has a mark in its environment, so that it is found without a file, which a host may have no room for: whose it is,
// which process ran it, and which one is its first. What it starts inherits the mark, and is told from it by that.
const markName = "MUSTER_RUN"

// markedScript is the script that adds the first process to the mark, by its id and start time, and becomes the operator's command, its first
// argument. So the mark is whole before that begins. Where /proc is missing there is none, and nobody looks for one.
const markedScript = `{ read -r s </proc/self/stat; } 2>/dev/null && set -- ${s%% *} ${s##*) } && ` +
	markName + `="$` + markName + ` $1 ${21}" || unset ` + markName + `; unset s; exec sh -c "$0"`

// Owner names whose commands they are: what it is, its name, and what tells it from one of the same name that works for somebody else on
// this host.
func Owner(kind, name, place string) string {
	h := fnv.New64a()
	h.Write([]byte(place))
	return fmt.Sprintf("%s/%s/%x", kind, name, h.Sum64())
}

// process is a process that is no other, though ids are used again.
type process struct{ id, started string }

// mark is a command's mark.
type mark struct {
	owner         string
	runner, first process
}

func newMark(owner string) string {
	p, _ := processOf("self")
	return owner + " " + p.id + " " + p.started
}

// parseMark reads a mark. One without a first process is on its way to get one.
func parseMark(s string) (m mark, ok bool) {
	switch f := strings.Split(s, " "); len(f) {
	case 3:
		return mark{owner: f[0], runner: process{f[1], f[2]}}, true
	case 5:
		return mark{f[0], process{f[1], f[2]}, process{f[3], f[4]}}, true
	}
	return m, false
}

// processOf reads which process goes by an id in /proc; one that has ended, and that nobody has buried yet, is none.
func processOf(id string) (p process, ok bool) {
	stat, err := os.ReadFile(filepath.Join("/proc", id, "stat"))
	if err != nil {
		return p, false
	}
	end := bytes.LastIndexByte(stat, ')') // of the program's name, in which anything may stand
	own, _, _ := bytes.Cut(stat, []byte(" "))
	f := bytes.Fields(stat[end+1:])
	if end < 0 || len(f) < 20 || f[0][0] == 'Z' || f[0][0] == 'X' {
		return p, false
	}
	return process{string(own), string(f[19])}, true
}

// Orphan is a command that is still under way, while who ran it is gone.
type Orphan struct {
	first process
	env   []string
}

// Orphans finds the commands of an owner that were under way when their process died. Those of one that lives are its own matter.
func Orphans(owner string) []Orphan {
	if self, ok := processOf("self"); !ok || self.id != strconv.Itoa(os.Getpid()) {
		return nil // it shows other processes than those that we can reach
	}
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil
	}
	var found []Orphan
	for _, e := range entries {
		if name := e.Name(); name[0] < '0' || name[0] > '9' {
			continue
		}
		environ, err := os.ReadFile(filepath.Join("/proc", e.Name(), "environ"))
		if err != nil {
			continue // it has ended, or is somebody else's
		}
		o := Orphan{env: strings.Split(string(environ), "\x00")}
		m, ok := parseMark(o.Getenv(markName))
		if !ok || m.owner != owner {
			continue
		}
		var alive bool
		if o.first, alive = processOf(e.Name()); !alive || m.first != o.first && m.first != (process{}) {
			continue // it was left running on purpose
		}
		if runner, alive := processOf(m.runner.id); !alive || runner != m.runner {
			found = append(found, o)
		}
	}
	return found
}

// Getenv returns a variable of the environment that the command was given.
func (o Orphan) Getenv(name string) string {
	for _, v := range o.env {
		if value, ok := strings.CutPrefix(v, name+"="); ok {
			return value
		}
	}
	return ""
}

// End ends the command, and returns when it has ended: it and what it started get SIGTERM, and after a grace SIGKILL.
func (o Orphan) End() {
	id, err := strconv.Atoi(o.first.id)
	if now, ok := processOf(o.first.id); err != nil || !ok || now != o.first {
		return
	}
	if syscall.Kill(-id, syscall.SIGTERM) == nil {
		endGroup(id, time.Now().Add(defaultGrace))
	}
}
