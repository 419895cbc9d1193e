package runner

import (
	"os"
	"path/filepath"

	"muster/wire"
)

// Notice is an event that may have cost an agent data, such as a forced kill.
type Notice struct {
	Agent string
	Text  string
}

// notify logs a notice, and queues it for [Runner.TakeNotices].
func (r *Runner) notify(agent, text string) {
	r.Log.Warn("agent needs attention", "agent", agent, "cause", text)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.notices = append(r.notices, Notice{agent, text})
}

// ExpectDir creates the directory of an agent that has run before, and gives notice if it was missing.
// Call it before anything else can create the directory.
func (r *Runner) ExpectDir(name string) {
	_ = os.MkdirAll(filepath.Join(r.Dir, agentsDir), 0o700) // the start reports errors
	if wire.ValidName(name) && os.Mkdir(r.workDir(name), 0o700) == nil {
		r.notify(name, "its directory is new and empty, although this hive has run it before; if the host was reinstalled, restore the agent's data")
	}
}

// TakeNotices returns the notices since the previous call, oldest first.
func (r *Runner) TakeNotices() []Notice {
	r.mu.Lock()
	defer r.mu.Unlock()
	notices := r.notices
	r.notices = nil
	return notices
}
