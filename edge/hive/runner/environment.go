package runner

import (
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"slices"
	"strings"

	"muster/edge/internal/process"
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

// environment returns the environment of the agent whose parsed config is p, sorted by name.
// Variables in added override those in inherited; NATS_* and unitVariables are dropped from both.
// The config's "env" overrides the result. process.AgentMarkVar, which identifies the agent's
// processes, is always removed, so that only the code that starts the process can set it.
func (p program) environment(inherited []string, added ...string) []string {
	all := map[string]string{}
	for _, v := range slices.Concat(inherited, added) {
		if name, value, _ := strings.Cut(v, "="); !strings.HasPrefix(name, "NATS_") && !slices.Contains(unitVariables, name) {
			all[name] = value
		}
	}
	maps.Copy(all, p.Env)
	delete(all, process.AgentMarkVar)
	env := make([]string, 0, len(all)+1)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		env = append(env, name+"="+all[name])
	}
	return env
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
