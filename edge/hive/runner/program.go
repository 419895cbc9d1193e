package runner

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/agentconfig"
	"muster/wire"
)

// program is a parsed config.
type program struct {
	agentconfig.Spec
	hash     string // of the config as a JSON value; a different hash needs a new process
	textHash string // of the config as it was spelled, which is what older hives compare
	standIn  bool
}

// parse reads a config, "" for none. An invalid service is no error here: the hive reports it, and
// the agent runs unregistered.
func parse(config string) (program, error) {
	c := wire.Config(config)
	spec, err := agentconfig.Parse(c)
	if invalid, ok := errors.AsType[*agentconfig.Error](err); ok && spec.Command != nil && strings.HasPrefix(invalid.Field, "service") {
		err = nil
	}
	return program{Spec: spec, hash: processHash(agentconfig.Canonical(c)), textHash: processHash(c)}, err
}

// processHash hashes every field except check and service. Notes and marks store the result, so
// changing the formula would restart all agents on upgrade.
func processHash(c wire.Config) string {
	var fields map[string]jsontext.Value
	_ = json.Unmarshal([]byte(c), &fields) // agentconfig.Parse reports invalid JSON
	sum := sha256.New()
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if name != "check" && name != "service" {
			fmt.Fprintf(sum, "%q:%s,", name, fields[name])
		}
	}
	return hex.EncodeToString(sum.Sum(nil)[:12])
}

// SameProcess tells whether the process of one config will do for another.
func SameProcess(config, other string) bool {
	p, err := parse(config)
	q, err2 := parse(other)
	return err == nil && err2 == nil && p.hash == q.hash
}

// Keeps reports whether the agent has a live process that bringing it up with config would keep.
// It never blocks.
func (r *Runner) Keeps(name, config string) bool {
	p, err := parse(config)
	return err == nil && r.find(name).runs(p)
}

// runs reports whether the agent has a live process that was started from p.
func (a *agent) runs(p program) bool {
	s, hash := a.session.Load(), a.hash.Load()
	return s != nil && !s.stopping.Load() && a.end.Load() == nil && (*hash == p.hash || *hash == p.textHash)
}

// Recognize reports whether the agent's process was started from config. Call it after [Open] with
// the cached declaration: an older hive noted only a hash of the config's text, and the keys may
// have been reordered since.
func (r *Runner) Recognize(name, config string) bool {
	a := r.find(name)
	p, err := parse(config)
	if err != nil || !a.work.TryLock() { // held only while the process is being stopped
		return false
	}
	defer a.work.Unlock()
	return r.recognize(a, p)
}

// recognize reports whether the agent's process runs p, and if so brings both hashes in its note up
// to date. The caller holds a.work.
func (r *Runner) recognize(a *agent, p program) bool {
	if !a.runs(p) {
		return false
	}
	a.hash.Store(&p.hash)
	if n := &a.note; n.Value != p.hash || n.Program != p.textHash {
		n.Value, n.Program = p.hash, p.textHash
		r.renote(a, n.Revision)
	}
	return true
}
