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

// program is the parsed config of an agent. Its hashes determine whether a running process can be
// kept when the config changes.
type program struct {
	agentconfig.Spec
	hash       string // processHash of the canonical JSON; a different hash requires a restart
	textHash   string // processHash of the JSON as written; older releases compare this one instead
	configHash string // see [wire.LogQuery.ConfigHash]
	isDemo     bool   // the command is a built-in stand-in, for demos
	// usesAddress means that the agent is registered at the hive's address, or that its config mentions
	// MUSTER_ADDRESS.
	usesAddress bool
}

// parse parses a config; "" means no config. If the config has a command, an invalid "service"
// field is not an error here: the hive that calls the runner shows that error in the agent's
// status, and the agent runs without being registered.
func parse(config string) (program, error) {
	c := wire.Config(config)
	spec, err := agentconfig.Parse(c)
	if invalid, ok := errors.AsType[*agentconfig.Error](err); ok && spec.Command != nil && strings.HasPrefix(invalid.Field, "service") {
		err = nil
	}
	canonical := agentconfig.Canonical(c)
	_, overridden := spec.Env[addressVar]
	usesAddress := !overridden && (strings.HasPrefix(spec.Service.Address, ":") || strings.Contains(config, addressVar))
	return program{Spec: spec, hash: processHash(canonical), textHash: processHash(c), configHash: canonical.Hash(), usesAddress: usesAddress}, err
}

// processHash hashes every field except "check", "service" and an app's version, which can change
// without a restart. The result is stored in each agent's state file on disk and in the environment
// of running agents, so changing the formula would restart all agents on upgrade.
func processHash(c wire.Config) string {
	var fields map[string]jsontext.Value
	_ = json.Unmarshal([]byte(c), &fields) // agentconfig.Parse reports invalid JSON
	sum := sha256.New()
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if name != "check" && name != "service" && name != agentconfig.AppField {
			fmt.Fprintf(sum, "%q:%s,", name, fields[name])
		}
	}
	return hex.EncodeToString(sum.Sum(nil)[:12])
}

// SameProcess reports whether both configs are valid and switching between them needs no restart.
func SameProcess(config, other string) bool {
	p, err := parse(config)
	q, err2 := parse(other)
	return err == nil && err2 == nil && p.hash == q.hash
}

// WouldKeep reports whether the named agent has a live process that would keep running if
// [Runner.Apply] were called with the state "up" and this config. WouldKeep never waits for a start
// or stop.
func (r *Runner) WouldKeep(name, config string) bool {
	p, err := parse(config)
	a := r.find(name)
	return err == nil && a.runsProgram(p) && !r.addressChanged(a, p)
}

// runsProgram reports whether the agent has a live process that was started from p and is not being
// stopped.
func (a *agent) runsProgram(p program) bool {
	current, hash := a.current.Load(), a.hash.Load() // the running process, and the hash of its config
	return current != nil && !current.stopping.Load() && a.exit.Load() == nil && (*hash == p.hash || *hash == p.textHash)
}

// Recognize reports whether the agent's process was started from config. Call it after [Open] has
// adopted the processes of an earlier runner, with the config that the caller has cached on disk.
// If the config matches, Recognize saves its canonical hash. Older releases saved only textHash, so
// without this step the same config with reordered keys would restart the process.
func (r *Runner) Recognize(name, config string) bool {
	a := r.find(name)
	p, err := parse(config)
	if err != nil || !a.opMu.TryLock() { // if locked, the process is being stopped
		return false
	}
	defer a.opMu.Unlock()
	return r.recognize(a, p)
}

// recognize reports whether the agent's process runs p, and if so updates its state file, which
// may have been rebuilt or written by an older release. The caller holds a.opMu.
func (r *Runner) recognize(a *agent, p program) bool {
	if !a.runsProgram(p) {
		return false
	}
	a.hash.Store(&p.hash)
	before := a.saved
	a.saved.Hash, a.saved.TextHash = p.hash, p.textHash
	a.saved.StopSignal, a.saved.StopTimeoutMS = p.Stop.Signal, p.Stop.Timeout.Milliseconds()
	if a.saved != before {
		r.saveState(a, a.saved.Revision)
	}
	return true
}
