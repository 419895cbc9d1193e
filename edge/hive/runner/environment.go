package runner

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"maps"
	"os"
	"slices"
	"strings"

	"muster/edge/hive/internal/assets"
	"muster/edge/internal/process"
	"muster/internal/agentconfig"
)

// addressVar is the environment variable that gives agents the address of their host. The hive sets
// the value with SetAddress.
const addressVar = "MUSTER_ADDRESS"

// unitVariables are set by systemd for the hive's own unit (see systemd.exec(5)). An agent that
// inherited them would use the hive's credentials, directories and sockets as its own.
var unitVariables = []string{
	"CREDENTIALS_DIRECTORY", "ENCRYPTED_CREDENTIALS_DIRECTORY",
	"RUNTIME_DIRECTORY", "STATE_DIRECTORY", "CACHE_DIRECTORY", "LOGS_DIRECTORY", "CONFIGURATION_DIRECTORY",
	"NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC", "FDSTORE", "PIDFILE",
	"LISTEN_FDS", "LISTEN_FDNAMES", "LISTEN_PID", "LISTEN_PIDFDID",
	"MAINPID", "MAINPIDFDID", "MANAGERPID", "MANAGERPIDFDID", "SYSTEMD_EXEC_PID",
	"INVOCATION_ID", "JOURNAL_STREAM", "LOG_NAMESPACE", "MEMORY_PRESSURE_WATCH", "MEMORY_PRESSURE_WRITE",
}

// resolver returns the variables of a config whose values are secrets or addresses.
type resolver func(agentconfig.Spec) (map[string]string, error)

// variables returns the working directory and the environment of a config. The config's "env" overrides
// Muster's variables, which override those of the hive's process. process.AgentMarkVar is always removed,
// so that only the code that starts an agent can set it.
func (r *Runner) variables(name string, spec agentconfig.Spec, workDir string, resolve resolver) (dir string, all map[string]string, err error) {
	resolved, err := resolve(spec)
	if err != nil {
		return "", nil, err
	}
	dir, all = cmp.Or(spec.Dir, workDir), map[string]string{}
	for _, v := range os.Environ() {
		if name, value, _ := strings.Cut(v, "="); !strings.HasPrefix(name, "NATS_") && !slices.Contains(unitVariables, name) {
			all[name] = value
		}
	}
	all["PWD"], all["MUSTER_HIVE"], all["MUSTER_AGENT"] = dir, r.Hive, name
	if host := r.address(); host != "" {
		all[addressVar] = host
	}
	maps.Copy(all, resolved)
	maps.Copy(all, spec.Env)
	delete(all, process.AgentMarkVar)
	return dir, all, nil
}

// environment formats variables, sorted by name.
func environment(variables map[string]string) []string {
	env := make([]string, 0, len(variables)+1)
	for _, name := range slices.Sorted(maps.Keys(variables)) {
		env = append(env, name+"="+variables[name])
	}
	return env
}

// dirAndEnv returns the working directory and environment of an agent's latest start, which its
// health-check command also uses.
func (r *Runner) dirAndEnv(name string, p program) (dir string, env []string, err error) {
	dir, variables, err := r.variables(name, p.Spec, r.workDir(name), r.Assets(name).Env)
	return dir, environment(variables), err
}

// install installs a config's files from cache, and returns the working directory and environment for them.
func (r *Runner) install(name string, spec agentconfig.Spec, cache assets.Cache, resolve resolver) (dir string, env []string, err error) {
	if err := os.MkdirAll(cache.WorkDir(), 0o700); err != nil {
		return "", nil, err
	}
	if dir, spec.Env, err = r.variables(name, spec, cache.WorkDir(), resolve); err != nil {
		return "", nil, err
	}
	notice, err := cache.Install(spec)
	if notice != "" {
		r.notify(name, notice)
	}
	return dir, environment(spec.Env), err
}

// PrepareRelease downloads and installs a version of the named agent in a cache of its own. It returns the
// working directory and environment for a command.
func (r *Runner) PrepareRelease(ctx context.Context, name string, spec agentconfig.Spec, cache assets.Cache, source *assets.Source) (dir string, env []string, err error) {
	if err := cache.Stage(ctx, spec, spec, source); err != nil {
		return "", nil, err
	}
	return r.install(name, spec, cache, cache.Env)
}

// PrepareRun returns an agent's config, working directory and environment, for a command that runs beside
// it. It copies the agent's secrets to secrets. If the agent has no process, it first installs the
// agent's files, unless another command is using the same version of them, as isInUse says.
func (r *Runner) PrepareRun(ctx context.Context, name string, isInUse bool, secrets assets.Cache, source *assets.Source) (spec agentconfig.Spec, dir string, env []string, err error) {
	a, cache := r.find(name), r.Assets(name)
	if !a.opMu.TryLock() {
		return spec, "", nil, errors.New("the agent is being started or stopped")
	}
	defer a.opMu.Unlock()
	p := a.program.Load()
	if p == nil || p.Command == nil || !a.isUp {
		return spec, "", nil, errors.New("the agent is not up on this hive")
	} else if _, err := cache.Resolve(ctx, p.Spec, source.Lookup); err != nil {
		return spec, "", nil, err
	}
	r.secretsMu.RLock()
	err = cache.CopySecrets(secrets)
	if r.secretsMu.RUnlock(); err != nil {
		return spec, "", nil, err
	} else if a.current.Load() == nil && (!isInUse || a.installedForRuns != p.hash) {
		if dir, env, err = r.install(name, p.Spec, cache, cache.LatestEnv); err == nil {
			a.installedForRuns = p.hash
		}
		return p.Spec, dir, env, err
	}
	dir, variables, err := r.variables(name, p.Spec, r.workDir(name), cache.LatestEnv)
	return p.Spec, dir, environment(variables), err
}

// SetAddress sets the hive's host name or IP address, without brackets or port. Agents started
// afterwards receive it as MUSTER_ADDRESS. If an agent's service address has the form ":port", an
// HTTP health check that names no host of its own connects to this one.
func (r *Runner) SetAddress(host string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.host = host
}

// AddressChanged reports whether the agent's process must be restarted, because it was started with
// another MUSTER_ADDRESS and its config depends on that address.
func (r *Runner) AddressChanged(name, config string) bool {
	p, err := parse(config)
	return err == nil && r.addressChanged(r.find(name), p)
}

// addressChanged ignores agents that do not use the address, because an address that is learned
// from NATS can change with any restart of the hive.
func (r *Runner) addressChanged(a *agent, p program) bool {
	current, address := a.current.Load(), addressHash(r.address())
	return p.usesAddress && current != nil && current.address != "" && address != "" && current.address != address
}

// addressHash returns a short substitute for an address, which may not fit in a state file. It returns ""
// for an unknown address.
func addressHash(host string) string {
	if host == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(host))
	return hex.EncodeToString(sum[:8])
}

func (r *Runner) address() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.host
}
